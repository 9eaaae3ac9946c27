//! Builds a JAAS file from the SASL variables of Bitnami's image. Their users also get the ACL of a new
//! ensemble's root znode.

use super::{
    images::{CLIENT_SASL, QUORUM_SASL},
    remarks::Remarks,
    variables::SetVariables,
};

/// The login module and its flag, which precede the options of a section.
pub(super) const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

/// SASL logins. The texts contain passwords.
#[derive(Default)]
pub struct ImageLogins {
    /// The content of the JAAS file; empty without SASL, or if the server reads another file.
    pub jaas: String,
    /// The users to whom a new ensemble restricts its root znode.
    pub users: Vec<String>,
    /// A JAAS section `Client` for the first of those users.
    pub first_user: String,
    /// A variable that has turned SASL on.
    pub(super) source: Option<&'static str>,
    /// Whether the variables name a user who may log in, as a client or as a server.
    pub(super) has_accounts: bool,
}

impl ImageLogins {
    pub(super) fn read(variables: &SetVariables, remarks: &mut Remarks) -> Self {
        let mut logins = Self::default();
        if variables.is_on(QUORUM_SASL) {
            let accounts = accounts(variables, "ZOO_QUORUM_SERVER", remarks);
            logins.jaas += &server_section("QuorumServer", &accounts, remarks);
            logins.jaas +=
                &client_section("QuorumLearner", account(variables, "ZOO_QUORUM_LEARNER"), remarks);
            logins.source = Some(QUORUM_SASL);
            logins.has_accounts |= !accounts.is_empty();
        }
        if variables.is_on(CLIENT_SASL) {
            let accounts = accounts(variables, "ZOO_SERVER", remarks);
            logins.jaas += &server_section("Server", &accounts, remarks);
            logins.jaas += &client_section("Client", account(variables, "ZOO_CLIENT"), remarks);
            logins.first_user = client_section("Client", accounts.first().copied(), &mut Remarks::default());
            logins.users = accounts.iter().map(|(user, _)| (*user).to_owned()).collect();
            logins.source = Some(CLIENT_SASL);
            logins.has_accounts |= !accounts.is_empty();
            return logins;
        }
        for name in ["ALLOW_ANONYMOUS_LOGIN", "ALLOW_EMPTY_PASSWORD"] {
            match variables.get(name).map(|variable| variable.switch()) {
                Some(Some(false)) => remarks.refuse(format!("{name}=no needs {CLIENT_SASL}=yes.")),
                Some(None) => remarks.ignore(name, "it must be yes or no"),
                Some(Some(true)) | None => {}
            }
        }
        logins
    }
}

/// The names in `<prefix>_USERS`, with their passwords.
fn accounts<'v>(variables: &'v SetVariables, prefix: &str, remarks: &mut Remarks) -> Vec<(&'v str, &'v str)> {
    let [users, passwords] = ["USERS", "PASSWORDS"].map(|suffix| {
        let list = variables.get(&format!("{prefix}_{suffix}")).map_or("", |variable| &variable.value);
        list.split([',', ';']).flat_map(str::split_ascii_whitespace).collect::<Vec<_>>()
    });
    if users.len() != passwords.len() {
        remarks.refuse(format!("{prefix}_PASSWORDS needs one password for each name in {prefix}_USERS."));
    }
    users.into_iter().zip(passwords).collect()
}

fn account<'v>(variables: &'v SetVariables, prefix: &str) -> Option<(&'v str, &'v str)> {
    let value = |suffix| variables.get(&format!("{prefix}_{suffix}")).map(|variable| variable.value.as_str());
    value("USER").zip(value("PASSWORD"))
}

fn server_section(name: &str, accounts: &[(&str, &str)], remarks: &mut Remarks) -> String {
    section(name, accounts.iter().map(|(user, password)| (format!("user_{user}"), *password)), remarks)
}

fn client_section(name: &str, account: Option<(&str, &str)>, remarks: &mut Remarks) -> String {
    let Some((user, password)) = account else { return String::new() };
    section(name, [("username".to_owned(), user), ("password".to_owned(), password)], remarks)
}

fn section<'v>(
    name: &str,
    options: impl IntoIterator<Item = (String, &'v str)>,
    remarks: &mut Remarks,
) -> String {
    let mut text = format!("{name} {{ {MODULE}");
    for (option, value) in options {
        let is_word = option.chars().all(|char| char.is_ascii_alphanumeric() || "_.$-".contains(char));
        if !is_word || !fits_between_quotes(value) {
            remarks.refuse(format!(
                "the JAAS section {name} cannot hold {option}. A name has letters, digits and _.-; a \
                 password needs \\ before \" and \\, and has no ${{."
            ));
        }
        text += &format!(" {option}=\"{value}\"");
    }
    text + "; };\n"
}

/// Backslashes keep their meaning as escapes, as in Bitnami's image.
fn fits_between_quotes(value: &str) -> bool {
    let unescaped = value.replace("\\\\", "").replace("\\\"", "");
    !unescaped.contains(['"', '\n', '\r']) && !unescaped.ends_with('\\') && !value.contains("${")
}
