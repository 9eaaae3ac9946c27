//! Commands on ACLs and identities, and ACLs as text and as JSON.

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::{IdentityJson, JsonLine},
    state::Shell,
    syntax::{Invocation, QUOTING_ADVICE, refuse_unless_zk_cli},
};
use zkfast_client::Walk;
use zkfast_host::admin::export_format::acl_json;
use zkfast_wire::{Acl, Id, Perms};

/// The permissions that `letters` name, or the first unknown letter.
pub(super) fn permissions(letters: &str) -> Result<Perms, char> {
    letters.chars().try_fold(Perms(0), |all, letter| {
        let (_, bit) = Perms::LETTERS.iter().find(|(known, _)| *known == letter).ok_or(letter)?;
        Ok(all.or(*bit))
    })
}

/// Parses `scheme:id:perms,...`. zkCli skips an invalid part (`AclParser`), so that `read` grants delete and
/// admin, and `RW` nothing. This shell refuses it under both of its names.
pub(super) fn parse(text: &str) -> Result<Vec<Acl<'_>>, CommandError> {
    let acl: Vec<_> = text.trim_end_matches(',').split(',').map(parse_entry).collect::<Result<_, _>>()?;
    refuse_unless_zk_cli(acl.iter().all(|entry| entry.perms == Perms(0)), || {
        CommandError::invalid(
            "This ACL grants nothing, so only a super user could change it again. End an entry with some of the \
             letters cdrwa. If you mean it, run the shell as zkCli.sh.",
        )
    })?;
    Ok(acl)
}

fn parse_entry(entry: &str) -> Result<Acl<'_>, CommandError> {
    let parts = entry.split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let (scheme, (id, letters)) = parts.ok_or_else(|| {
        CommandError::invalid(format!(
            "{entry} does not have the form scheme:id:perm\nAn ACL looks like world:anyone:r,ip:10.0.0.1:cdrwa. {QUOTING_ADVICE}"
        ))
    })?;
    let perms = permissions(letters).map_err(|letter| {
        CommandError::invalid(format!(
            "Unknown perm type: {letter}\nEnd each entry with some of the letters c (create), d (delete), r (read), \
             w (write) and a (admin)."
        ))
    })?;
    Ok(Acl { perms, id: Id::new(scheme, id) })
}

/// A string as a jute record prints it (`ToStringOutputArchive`).
fn jute_text(text: &str) -> String {
    let escape = |char| match char {
        '\0' | '\n' | '\r' | ',' | '}' | '%' => format!("%{:02X}", u32::from(char)),
        _ => char.into(),
    };
    text.chars().map(escape).collect()
}

pub(super) fn get(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    let (acl, stat) = shell.client().acl(path).at(path)?;
    for Acl { perms, id } in &acl {
        shell.output.text(&format!(
            "'{},'{}\n: {}",
            jute_text(&id.scheme),
            jute_text(&id.id),
            perms.letters()
        ))?;
    }
    shell.output.json(&JsonLine::Acl { path, acl: acl_json(&acl), stat: (&stat).into() })?;
    shell.output.stat(&stat, invocation.has("s"))
}

pub(super) fn set(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    let acl = parse(invocation.operand(1).unwrap_or_default())?;
    let version = invocation.version()?;
    if invocation.has("R") {
        return set_recursively(shell, path, &acl, version);
    }
    let stat = shell.client().set_acl(path, &acl, version).at(path)?;
    shell.output.node_stat(path, &stat, invocation.has("s"))
}

/// `setAcl -R`. As zkCli does, it sets a node's ACL before it lists the children, because the new ACL may be
/// needed for that. It continues after a refused change.
fn set_recursively(shell: &mut Shell, root: &str, acl: &[Acl<'_>], version: i32) -> CommandResult {
    shell.client().get(root, false).at(root)?;
    let (mut walk, mut outcome) = (Walk::setting_acl(root, acl, version), Ok(()));
    while let Some(visit) = shell.next_node(&mut walk)? {
        if let Some(code) = walk.acl_refusal() {
            shell.output.error(&CommandError::refused(code, &visit.path));
            outcome = Err(CommandError::Reported);
        }
        visit.node.at(&visit.path)?;
    }
    outcome
}

pub(super) fn add_auth(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let scheme = invocation.operand(0).unwrap_or_default();
    shell.client().add_auth(scheme, invocation.operand(1).map(str::as_bytes)).at("")?;
    let login = invocation.operand(1).filter(|_| scheme == "digest");
    shell.session.digest_logins.extend(login.map(str::to_owned));
    Ok(())
}

pub(super) fn who_am_i(shell: &mut Shell, _: &Invocation) -> CommandResult {
    let ids = shell.client().who_am_i().at("")?;
    let lines: String = ids.iter().map(|id| format!("\n{}: {}", id.scheme, id.id)).collect();
    let identities = ids.iter().map(|id| IdentityJson { scheme: &id.scheme, user: &id.id }).collect();
    shell.output.result(&format!("Auth scheme: User{lines}"), &JsonLine::Identities { identities })
}
