//! Containers as people write them, each with its expected result.

use super::{TestContainer, admin_server};
use std::{fs, os::unix::fs::PermissionsExt};
use zkfast_config::effective;

const CONFLUENT: &str = "ZOOKEEPER_CLIENT_PORT=2181";
const BITNAMI: &str = "ALLOW_ANONYMOUS_LOGIN=yes";
const USERS: &str = "ZOO_ENABLE_AUTH=yes | ZOO_SERVER_USERS=app | ZOO_SERVER_PASSWORDS=hidden";
const SASL: &str = "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas \
    -Dzookeeper.sessionRequireClientSASLAuth=true \
    -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const TLS_ONLY: &str = "ZOOKEEPER_SECURE_CLIENT_PORT=2182 | ZOOKEEPER_SSL_KEYSTORE_LOCATION=/k.pem | \
    ZOOKEEPER_SSL_CLIENT_AUTH=none";
const OFFICIAL_ONE: &str = "ZOO_SERVERS=server.1=a:1:2;2181";
const BITNAMI_DATA: &str = "mount /bitnami | snapshot /bitnami/zookeeper/data | log /bitnami/zookeeper/data";
const CONFLUENT_DATA: &str =
    "mount /var/lib/zookeeper | snapshot /var/lib/zookeeper/data | log /var/lib/zookeeper/log";

/// Each expected text must occur in the description of the result. One that begins with `!` must not.
#[track_caller]
fn check(items: &[&str], expected: &[&str]) {
    let container = TestContainer::new(&items.join(" | "));
    let description = describe(&container);
    for text in expected {
        let absent = text.strip_prefix('!');
        assert_eq!(
            description.contains(absent.unwrap_or(text)),
            absent.is_none(),
            "{text} in:\n{description}"
        );
    }
    assert!(!description.contains("hidden"), "a password in:\n{description}");
    // A restart, and each tool, finds the zoo.cfg of the first start.
    if container.start().is_ok() && !container.root.path().join("conf/zoo.cfg").exists() {
        container.write("/conf/zoo.cfg", &container.translate().zoo_cfg());
        assert_eq!(describe(&container), description);
    }
}

fn describe(container: &TestContainer) -> String {
    let live = match container.start() {
        Ok(live) => live,
        Err(reason) => return format!("refused: {reason}"),
    };
    let (cfg, translation) = (&live, container.translate());
    let port = cfg.listen.port.map_or("closed".to_owned(), |port| port.to_string());
    let mode = if cfg.is_distributed() { "member" } else { "standalone" };
    let mut lines =
        vec![format!("{mode} {} on port {port}, admin {}", translation.server_id, admin_server(cfg))];
    let mut values = effective::values(&live);
    translation.name_origins(&mut values);
    let set = values.iter().filter(|value| value.source != "default");
    lines.extend(set.map(|value| format!("{}={} ({})", value.key, value.value, value.source)));
    lines.push(format!("prepares {}", translation.directories.data.display()));
    lines.extend(translation.remarks.notices);
    lines.extend(translation.remarks.warnings.iter().map(|text| format!("warning: {text}")));
    lines.join("\n")
}

#[test]
fn each_image_has_its_own_defaults() {
    check(&[], &["standalone 1 on port 2181, admin 0.0.0.0", "initLimit=5 ", "!warning"]);
    check(&[BITNAMI], &["2181, admin off", "electionPortBindRetry=0 ", "whitelist=srvr,mntr ", "!warning"]);
    check(&[BITNAMI, "ZOO_TICK_TIME=4000"], &["maxSessionTimeout=40000 ", "initLimit=10 "]);
    check(&[BITNAMI, "ZOO_TICK_TIME=30000"], &["standalone"]);
    check(&[CONFLUENT], &["2181, admin 0.0.0.0", "tickTime=3000 ", "syncLimit=5 ", "!warning"]);
    for image in ["", BITNAMI, CONFLUENT] {
        assert_eq!(TestContainer::new(image).start().expect(image).warnings, [""; 0]);
    }
}

#[test]
fn choice_is_explained_and_can_be_overridden() {
    check(&[BITNAMI], &["defaults of Bitnami's image, because of ALLOW_ANONYMOUS_LOGIN"]);
    check(&[BITNAMI, "ZKFAST_IMAGE_DEFAULTS=Official"], &["admin 0.0.0.0", "initLimit=5 "]);
    check(&[BITNAMI, "ZKFAST_IMAGE_DEFAULTS=apache"], &["admin off", "ZKFAST_IMAGE_DEFAULTS is ignored"]);
    check(&[CONFLUENT, SASL, "ZKFAST_IMAGE_DEFAULTS=official"], &["sessionRequireClientSASLAuth=true"]);
}

#[test]
fn each_setting_names_its_origin() {
    check(
        &[CONFLUENT, SASL, "ZOOKEEPER_TICK_TIME=500"],
        &[
            "tickTime=500 (zoo.cfg:3, from ZOOKEEPER_TICK_TIME)",
            "initLimit=10 (zoo.cfg:4, from the defaults of Confluent's image)",
            "SASLAuth in KAFKA_OPTS)",
        ],
    );
    check(&[], &["admin.serverAddress=0.0.0.0 (from the defaults of the official image)"]);
    check(&["file /conf/zoo.cfg dataDir=/data\nclientPort=1"], &["dataDir=/data (zoo.cfg:1)"]);
}

#[test]
fn restrictions_apply_whichever_image_is_chosen() {
    for other in [CONFLUENT, BITNAMI, "ZOO_MY_ID=1"] {
        check(&[other, OFFICIAL_ONE, SASL], &["sessionRequireClientSASLAuth=true", "!admin 0.0.0.0"]);
    }
    check(&[TLS_ONLY, "ZOO_MY_ID=1", "ZOO_PORT_NUMBER=2181"], &["port closed", "ZOO_PORT_NUMBER is ignored"]);
    check(&[TLS_ONLY, "ZOO_CFG_EXTRA=clientPort=2181"], &["port 2181"]);
    check(
        &["ZOO_MY_ID=1", "ZOOKEEPER_CLIENT_PORT_ADDRESS=127.0.0.1"],
        &["port 2181", "clientPortAddress=127.0.0.1"],
    );
    check(&[CONFLUENT, OFFICIAL_ONE, "KAFKA_OPTS=-Dzookeeper.admin.enableServer=false"], &["admin off"]);
    check(&["ZOO_MY_ID=1", "ALLOW_ANONYMOUS_LOGIN=no"], &["refused", "needs ZOO_ENABLE_AUTH"]);
}

#[test]
fn only_the_chosen_image_lifts_a_protection() {
    check(&[CONFLUENT, BITNAMI, "ZOOKEEPER_SKIP_ACL=yes"], &["skipACL=yes"]);
    check(&[BITNAMI, "ZOOKEEPER_SKIP_ACL=yes"], &["!skipACL=yes", "ZKFAST_IMAGE_DEFAULTS=confluent"]);
    check(&["mount /bitnami", CONFLUENT, "KAFKA_OPTS=-Dzookeeper.skipACL=yes"], &["!skipACL=yes"]);
    check(&[BITNAMI, "ZOO_CFG_EXTRA=skipACL=yes"], &["skipACL=yes"]);
    check(&[CONFLUENT, "ZOO_4LW_COMMANDS_WHITELIST=*"], &["whitelist=srvr,mntr,ruok,stat,isro,conf "]);
    check(&[CONFLUENT, "KAFKA_OPTS=-Dzookeeper.4lw.commands.whitelist=*"], &["whitelist=* ", "!warning"]);
}

#[test]
fn admin_server_is_as_closed_as_in_any_possible_image() {
    check(&["mount /bitnami"], &["admin off"]);
    check(&[BITNAMI, CONFLUENT, "ZOOKEEPER_ADMIN_SERVER_PORT=8080"], &["admin off"]);
    check(&[BITNAMI, OFFICIAL_ONE, "ZOO_CFG_EXTRA=admin.snapshot.enabled=false"], &["admin off"]);
    check(&["ZOO_MY_ID=1", "ZOO_LOG_LEVEL=INFO", "ZOO_HEAP_SIZE=1"], &["admin 0.0.0.0"]);
    check(&[SASL, "ZKFAST_IMAGE_DEFAULTS=official"], &["admin 127.0.0.1"]);
    let kept = "file /conf/zoo.cfg dataDir=/data\nclientPort=2181\nadmin.enableServer=true";
    check(&[kept, CONFLUENT, SASL], &["admin 127.0.0.1"]);
    check(&[kept, "ZOOKEEPER_ADMIN_ENABLE_SERVER=false"], &["refused: ZOOKEEPER_ADMIN_ENABLE_SERVER"]);
    check(&[BITNAMI, "ZOO_MY_ID=1"], &["admin off"]);
    check(&[BITNAMI, "ZOO_ENABLE_ADMIN_SERVER=yes"], &["admin 127.0.0.1"]);
    for address in ["ZOO_ADMIN_SERVER_ADDRESS=0.0.0.0", "ZOO_CFG_EXTRA=admin.serverAddress=0.0.0.0"] {
        check(&[BITNAMI, "ZOO_ENABLE_ADMIN_SERVER=yes", address], &["admin 0.0.0.0"]);
    }
    check(&[CONFLUENT, SASL, "ZOOKEEPER_ADMIN_ENABLE_SERVER=true"], &["admin 0.0.0.0"]);
    // Our chart's probes, with a variable that was kept from Bitnami's chart.
    check(
        &[
            OFFICIAL_ONE,
            "ZOO_CFG_EXTRA=admin.restore.enabled=false admin.snapshot.enabled=true",
            "ZOO_CFG_snapCount=9",
        ],
        &["admin 0.0.0.0"],
    );
}

#[test]
fn disagreement_on_members_data_or_access_names_both_variables() {
    for [one, other, rest] in [
        ["ZOO_SERVERS=a:1:2,b:1:2", "ZOOKEEPER_SERVERS=a:1:2;c:1:2", "ZOO_SERVER_ID=1"],
        [OFFICIAL_ONE, "ZOOKEEPER_SERVERS=a:1:2;b:1:2", "ZOO_MY_ID=1"],
        ["ZOO_MY_ID=1", "ZOO_SERVER_ID=2", "ZOO_SERVERS=a:1:2,b:1:2"],
        ["ZOO_DATA_DIR=/a", "ZOO_CFG_dataDir=/b", ""],
        ["ZOO_ADMINSERVER_ENABLED=false", "ZOO_ENABLE_ADMIN_SERVER=yes", ""],
        [SASL, "JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=false", CONFLUENT],
        [TLS_ONLY, OFFICIAL_ONE, ""],
        ["ZOOKEEPER_CLIENT_PORT_ADDRESS=localhost", OFFICIAL_ONE, CONFLUENT],
    ] {
        let name = |variable: &'static str| variable.split('=').next().expect("a name");
        check(&[one, other, rest], &[&format!("refused: {} and {} disagree", name(one), name(other))]);
    }
}

#[test]
fn harmless_mixtures_serve() {
    let same = "ZOO_SERVERS=server.1=a:1:2;2181 server.2=0.0.0.0:1:2:participant;2181";
    check(&[same, "ZOOKEEPER_SERVERS=a:1:2;b:1:2", "ZOOKEEPER_SERVER_ID=2"], &["member 2 on port 2181"]);
    check(
        &[same, "ZOO_MY_ID=2", "ZOO_SERVER_ID=1", "file /data/myid 2"],
        &["member 2", "ZOO_SERVER_ID is ignored"],
    );
    check(&["ZOO_MY_ID=1", "ZOOKEEPER_SERVER_ID=3"], &["standalone 1 on port 2181"]);
    check(
        &["ZOO_MY_ID=1", "ZOOKEEPER_CLIENT_PORT=32181"],
        &["on port 2181", "ZOOKEEPER_CLIENT_PORT is ignored"],
    );
    check(
        &[CONFLUENT, "ZOO_TICK_TIME=5", "ZOOKEEPER_TICK_TIME=6"],
        &["tickTime=6 ", "ZOO_TICK_TIME is ignored"],
    );
    check(&[CONFLUENT, "ZOOKEEPER_TICK_TIME=6", "ZOO_CFG_EXTRA=tickTime=7"], &["tickTime=7 "]);
    check(&["ALLOW_ANONYMOUS_LOGIN=\"yes\"\r"], &["standalone", "!warning"]);
    check(&["ZOO_PORT_NUMBER=3", "ZOOKEEPER_CLIENT_PORT=2"], &["on port 2,"]);
    check(&["ZOO_PORT_NUMBER=3", "ZOO_MY_ID=1"], &["on port 3,"]);
    let links =
        "ZOOKEEPER_CLIENT_PORT=tcp://a:1 | ZOO_PORT_1_TCP_ADDR=a | ZOOKEEPER_SERVICE_PORT_CLIENT_TLS=1";
    check(&[links], &["defaults of the official image", "!warning"]);
}

#[test]
fn value_that_no_image_could_use_is_a_warning() {
    for stray in [
        "ZOOKEEPER_SERVERS=server.1=zookeeper:2888:3888",
        "ZOOKEEPER_SERVERS=a:2181,b:2181",
        "ZOO_SERVERS=a:2888:3888;2181",
        "ZOOKEEPER_TICK_TIME=\"2000\"",
        "ZOOKEEPER_SASL_ENABLED=true",
        "ZOO_SERVER_PASSWORDS=hidden",
        "ZOO_PORT=2181:2181",
    ] {
        let name = stray.split('=').next().expect("a name");
        check(
            &["ZOO_MY_ID=1", stray],
            &["standalone 1 on port 2181", &format!("warning: {name} is ignored")],
        );
    }
}

/// Danger: each member of an ensemble runs as a standalone server.
#[test]
fn invalid_list_of_several_members_is_refused() {
    check(&["ZOO_SERVERS=a,b"], &["refused: ZOO_SERVERS is invalid"]);
    check(&["ZOO_SERVERS=server1=a:1:2 server2=b:1:2"], &["refused: ZOO_SERVERS is invalid"]);
    check(
        &[CONFLUENT, "ZOOKEEPER_SERVERS=server.1=a:1:2;server.2=b:1:2"],
        &["refused: ZOOKEEPER_SERVERS is"],
    );
    check(&[CONFLUENT, "ZOOKEEPER_SERVERS=a:1:2;b:1:2"], &["refused", "needs ZOOKEEPER_SERVER_ID"]);
}

/// Files for the official image 3.4.
#[test]
fn server_lines_without_a_client_port_get_one() {
    let one = "ZOO_MY_ID=1 | ZOO_SERVERS=server.1=zookeeper:2888:3888";
    check(&[one, "ZOO_PORT=2182"], &["standalone 1 on port 2182", "!warning"]);
    check(&[one, "ZOOKEEPER_CLIENT_PORT=2182"], &["standalone 1 on port 2182", "!warning"]);
    check(&["ZOO_MY_ID=2", "ZOO_SERVERS=server.1=a:1:2 server.2=b:1:2"], &["member 2 on port 2181"]);
    check(&["ZOO_MY_ID=2"], &["standalone 2 on port 2181"]);
    check(
        &[
            one,
            "ZOO_PORT=2181",
            "ZOO_CFG_EXTRA=secureClientPort=2281 ssl.keyStore.location=/k.pem ssl.clientAuth=none",
        ],
        &["port closed"],
    );
}

#[test]
fn lists_of_bitnami_and_confluent_become_server_lines() {
    check(
        &["ZOO_SERVERS=[::1]:1:2::5 a:1:2::6,b:1:2:observer::7", "ZOO_SERVER_ID=5", "ZOO_PORT_NUMBER=9"],
        &["server.5=[::1]:1:2;9 ", "server.7=b:1:2:observer;9 "],
    );
    let servers = "ZOOKEEPER_SERVERS=a:1:2;b:1:2;c:1:2 | ZOOKEEPER_SERVER_ID=3 | ZOOKEEPER_CLIENT_PORT=9";
    check(&[servers, "ZOOKEEPER_GROUPS=1:2;3"], &["member 3 on port 9", "server.3=c:1:2 ", "group.2=3 "]);
    check(&[servers, "file /data/myid 1"], &["refused", "another id"]);
}

#[test]
fn roles_may_be_in_upper_case() {
    let servers = "ZOOKEEPER_SERVERS=a:1:2:PARTICIPANT;b:1:2;c:1:2:OBSERVER | ZOOKEEPER_SERVER_ID=1";
    let same = "ZOO_SERVERS=a:1:2,b:1:2:Participant,c:1:2:observer";
    for other in ["", same] {
        check(&[CONFLUENT, servers, other], &["member 1 on port 2181", "!is ignored"]);
    }
    let different = "ZOO_SERVERS=a:1:2,b:1:2,c:1:2";
    check(&[CONFLUENT, servers, different], &["refused", "disagree on the members"]);
}

#[test]
fn logins_come_from_variables_or_files() {
    let users = "ZOO_ENABLE_AUTH=yes | ZOO_SERVER_USERS=a, b";
    let container = TestContainer::new(&format!("{users} | ZOO_SERVER_PASSWORDS_FILE=/p | file /p 1;2\r\n"));
    assert!(container.translate().logins.jaas.contains(r#" user_a="1" user_b="2";"#));
    check(&[users, "ZOO_SERVER_PASSWORDS=hidden"], &["refused: ZOO_SERVER_PASSWORDS needs"]);
    for password in ["hidden\"", "hidden\\", "hidden${a}"] {
        check(&[users, &format!("ZOO_SERVER_PASSWORDS=1,{password}")], &["refused", "cannot hold user_b"]);
    }
    check(&["ZOO_ENABLE_AUTH=on"], &["refused: ZOO_ENABLE_AUTH must"]);
    check(&["ZOO_ENABLE_AUTH_FILE=/missing"], &["refused", "ZOO_ENABLE_AUTH_FILE"]);
    check(&["JVMFLAGS_FILE=/f", "file /f -Dzookeeper.maxCnxns=4"], &["maxCnxns=4 "]);
}

/// Danger: a retired user logs in through a leftover flag; or a leftover variable replaces the real users.
#[test]
fn variables_win_over_a_jaas_flag_where_they_do_in_bitnami_s_image() {
    let generated = "login.config=/conf/zoo_jaas.conf (from ZOO_ENABLE_AUTH)";
    for variable in ["JVMFLAGS", "SERVER_JVMFLAGS", "JAVA_TOOL_OPTIONS"] {
        let flag = format!("{variable}=-Djava.security.auth.login.config=/old.conf");
        check(&[USERS, &flag], &[generated, &format!("login.config from {variable} is ignored")]);
    }
    let (flag, old) = ("JVMFLAGS=-Djava.security.auth.login.config=/old.conf", "login.config=/old.conf ");
    let zoo_cfg = "file /conf/zoo.cfg dataDir=/data\nclientPort=9\n\
        authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    check(&["ZOO_ENABLE_AUTH=yes", flag], &[old, "!warning"]);
    check(&[USERS, flag, zoo_cfg], &[old, "JVMFLAGS names another JAAS file"]);
    check(&[USERS, flag, "ZOO_MY_ID=1"], &[old, "ZKFAST_IMAGE_DEFAULTS=bitnami"]);

    let text = |items: &[&str]| TestContainer::new(&items.join(" | ")).translate().logins.jaas;
    let earlier_start = format!("file /conf/zoo_jaas.conf {}", text(&[USERS]));
    check(&[USERS, flag, zoo_cfg, &earlier_start], &[generated]);
    assert_eq!(text(&[USERS, flag, zoo_cfg]), "");
    let alias = "JVMFLAGS=-Djava.security.auth.login.config=/opt/bitnami/zookeeper/conf/zoo_jaas.conf";
    assert_eq!(text(&[USERS, alias, zoo_cfg]), text(&[USERS]));
}

/// Danger: the user's passwords are overwritten; or a changed password has no effect after an upgrade.
#[test]
fn only_a_generated_jaas_file_is_rewritten() {
    let generated = TestContainer::new(USERS).translate().logins.jaas;
    let headerless = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a=\"1\"; };\n\
        Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"a\" \
        password=\"1 2\"; };\n";
    for (text, mode, is_kept) in [
        (generated.clone(), 0o644, false),
        (generated.replace("hidden", "edited"), 0o600, true),
        (headerless.to_owned(), 0o600, false),
        (headerless.to_owned(), 0o660, false),
        (headerless.to_owned(), 0o644, true),
        (format!("// Mine.\n{headerless}"), 0o600, true),
        (headerless.replace("required ", "required\n"), 0o600, true),
        (String::new(), 0o600, true),
    ] {
        let container = TestContainer::new(&format!("{USERS} | file /conf/zoo_jaas.conf {text}"));
        let file = container.root.path().join("conf/zoo_jaas.conf");
        fs::set_permissions(file, fs::Permissions::from_mode(mode)).expect("a mode");
        assert_eq!(container.translate().is_jaas_file_mounted, text != generated, "without java.env: {text}");
        let java_env =
            "CLIENT_JVMFLAGS=\"-Djava.security.auth.login.config=/conf/zoo_jaas.conf $CLIENT_JVMFLAGS\"\n";
        fs::write(container.root.path().join("conf/java.env"), java_env).expect("a file");
        let translation = container.translate();
        let warns = translation.remarks.warnings.concat().contains("zoo_jaas.conf is your own file");
        assert_eq!((translation.is_jaas_file_mounted, warns), (is_kept, is_kept), "{mode:o} {text}");
    }
}

#[test]
fn existing_data_decides_the_directories() {
    let confluent = ["dataDir=/var/lib/zookeeper/data ", "dataLogDir=/var/lib/zookeeper/log "];
    for variables in [CONFLUENT, BITNAMI, OFFICIAL_ONE, "ZOO_DATA_LOG_DIR=/elsewhere"] {
        check(&[CONFLUENT_DATA, variables], &confluent);
    }
    check(&[BITNAMI_DATA, "ZOO_DATA_DIR=/new"], &["refused", "would start empty", "ZOO_DATA_DIR"]);
    check(&[BITNAMI_DATA, CONFLUENT_DATA], &["refused: both"]);
    check(&[BITNAMI_DATA, CONFLUENT_DATA, "ZOO_DATA_DIR=/var/lib/zookeeper/data"], &confluent);
    let official = "snapshot /data | log /datalog";
    check(&[BITNAMI_DATA, official], &["dataDir=/data ", "dataLogDir=/datalog ", "using the data in /data"]);
    check(
        &[BITNAMI_DATA, official, "ZOO_DATA_DIR=/bitnami/zookeeper/data"],
        &["dataLogDir=/bitnami/zookeeper/data "],
    );
    check(&[CONFLUENT, "snapshot /var/lib/zookeeper/data"], &["log volume at /var/lib/zookeeper/log"]);
    check(&[CONFLUENT, "snapshot /var/lib/zookeeper"], &["would start empty"]);
    check(&[official, "ZOO_DATA_DIR=/bitnami/zookeeper/data"], &["would start empty"]);
}

#[test]
fn new_server_uses_the_volume_that_is_mounted() {
    check(&[CONFLUENT, "mount /data", "mount /datalog"], &["dataDir=/data ", "dataLogDir=/datalog "]);
    check(&[CONFLUENT, "mount /var/lib/zookeeper/data"], &["dataLogDir=/var/lib/zookeeper/data/log "]);
    check(&[CONFLUENT, OFFICIAL_ONE, "mount /var/lib/zookeeper"], &["dataLogDir=/var/lib/zookeeper/log "]);
    check(&["mount /bitnami", "ZOO_DATA_LOG_DIR="], &["dataLogDir=/bitnami/zookeeper/data "]);
    check(&["mount /bitnami", "ZOO_DATA_LOG_DIR=/bitnami/log"], &["dataLogDir=/bitnami/log "]);
    check(&["mount /data"], &["Mount a volume at /datalog"]);
    // The official image on the volume of Bitnami's.
    let moved = "ZOO_DATA_DIR=/bitnami/zookeeper/data | ZOO_DATA_LOG_DIR=/bitnami/zookeeper/data";
    check(&["mount /bitnami/zookeeper", moved], &["dataLogDir=/bitnami/zookeeper/data ", "!warning"]);
}

#[test]
fn mounted_file_replaces_the_lines_but_loses_no_restriction() {
    let file = "file /conf/zoo.cfg dataDir=/bitnami/zookeeper/data\nclientPort=9";
    check(&[file, BITNAMI], &["port 9, admin 127.0.0.1", "prepares /bitnami/zookeeper/data", "!warning"]);
    check(
        &[file, "ZOO_ENABLE_ADMIN_SERVER=no", "ZOO_SNAPCOUNT=5"],
        &["admin off", "ZOO_SNAPCOUNT is ignored"],
    );
    check(&[file, "ZOO_SERVERS=a,b", "ZOO_TICK_TIME=5"], &["port 9", "!warning"]);
    check(&[file, SASL], &["sessionRequireClientSASLAuth=true"]);
    check(
        &[file, "ZOO_TLS_CLIENT_ENABLE=true"],
        &["refused: ZOO_TLS_CLIENT_ENABLE", "lacks secureClientPort"],
    );
    check(&["file /conf/zoo.cfg dataDir=/tmp\nclientPort=9", BITNAMI_DATA], &["prepares /data", "has data"]);
}

#[test]
fn mounted_template_keeps_its_own_lines() {
    let template = "file /etc/confluent/docker/zookeeper.properties.template clientPort={{ port }}\n\
        {% for one in all -%}\nserver.{{ n }}={{ one }}\n{% endfor %}\nmaxCnxns=7\n";
    check(&[CONFLUENT, template], &["maxCnxns=7 ", "!warning"]);
    check(
        &[CONFLUENT, &format!("{template}{{% if a %}}\nsslQuorum=true\n{{% endif %}}")],
        &["refused", "sslQuorum"],
    );
    let sample = "file /opt/bitnami/zookeeper/conf/zoo_sample.cfg dataDir=/tmp\n#a=b\nenforceQuota=true";
    check(&[BITNAMI, sample], &["enforceQuota=true ", "dataDir=/data "]);
    check(&[sample], &["standalone", "!enforceQuota"]);
}

/// Danger: the server listens on all addresses, while `check` shows `clientPortAddress=localhost`.
#[test]
fn server_line_with_only_a_port_keeps_a_named_client_address() {
    let container =
        TestContainer::new(&format!("{OFFICIAL_ONE} | ZOO_CFG_EXTRA=clientPortAddress=localhost"));
    assert_eq!(container.start().expect("a server").listen.host.as_deref(), Some("localhost"));
}

/// Danger: a slip in a variable's name or value starts an open server; or a common Compose file is refused.
#[test]
fn mistyped_protection_in_a_variable_is_obeyed_or_refused() {
    for (image, variable, hint) in [
        (CONFLUENT, "ZOOKEEPER_CLIENT_PORT_ADRESS=127.0.0.2", "Write ZOOKEEPER_CLIENT_PORT_ADDRESS"),
        (CONFLUENT, "ZOOKEEPER_SESSION_REQUIRE_CLIENT_SASL_AUTH=true", "Set sessionRequireClientSASLAuth in"),
        (CONFLUENT, "KAFKA_OPTS=-Dzookeeper.sessionRequireClientSASLAuth=yes", "KAFKA_OPTS"),
        (CONFLUENT, "KAFKA_OPTS=-DsessionRequireClientSASLAuth=true", "KAFKA_OPTS"),
        (BITNAMI, "ZOO_ENABLE_AUHT=yes", "Write ZOO_ENABLE_AUTH"),
        (BITNAMI, "ZOO_TLS_QUORUM_ENABLED=true", "Write ZOO_TLS_QUORUM_ENABLE"),
        (BITNAMI, "ZOO_CFG_CLIENTPORTADDRESS=127.0.0.2", "Write clientPortAddress=127.0.0.2"),
        (BITNAMI, "ZOO_CFG_enforce_auth_enabled=yes", "Write enforce.auth.enabled=true"),
        (OFFICIAL_ONE, "ZOO_CFG_EXTRA=clientPortAdress=127.0.0.2", "Write clientPortAddress=127.0.0.2"),
    ] {
        check(&[image, variable], &["refused", "protection would be off", hint]);
    }
    check(&[CONFLUENT, "ZOOKEEPER_ADMIN_ENABLE_SERVER=no"], &["admin off"]);
    check(&[OFFICIAL_ONE, "ZOO_ADMINSERVER_ENABLE=false"], &["admin off", "Write ZOO_ADMINSERVER_ENABLED"]);
    for variable in [
        "ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME=sasl",
        "ZOOKEEPER_JAAS_LOGIN_RENEW=3600000",
        "ZOOKEEPER_SASL_ENABLED=false",
        "ZOOKEEPER_QUORUM_AUTH_ENABLE_SASL=true",
        "ZOO_ENABLE_AUHT=no",
        "KAFKA_OPTS=-Dquorum.auth.enableSasl=true -DrequireClientAuthScheme=sasl",
    ] {
        check(&[CONFLUENT, variable], &["standalone 1 on port 2181"]);
    }
}
