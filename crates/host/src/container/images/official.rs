//! The variables and defaults of the official image `zookeeper`, from the Dockerfile and the entry point of
//! its versions 3.9 and 3.4. `row.rs` explains the rows.
//!
//! The variables with a default are also set in our Dockerfile, because users' scripts read them.

use super::row::{Meaning::*, VariableRow, constant, key, variable};

pub(super) const ROWS: &[VariableRow] = &[
    key("ZOO_DATA_DIR", "dataDir").or("/data"),
    key("ZOO_DATA_LOG_DIR", "dataLogDir").or("/datalog"),
    key("ZOO_TICK_TIME", "tickTime").or("2000"),
    key("ZOO_INIT_LIMIT", "initLimit").or("5"),
    key("ZOO_SYNC_LIMIT", "syncLimit").or("2"),
    key("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount").or("3"),
    key("ZOO_AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval").or("0"),
    key("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns").or("60"),
    key("ZOO_STANDALONE_ENABLED", "standaloneEnabled").or("true"),
    key("ZOO_ADMINSERVER_ENABLED", "admin.enableServer").or("true"),
    constant("admin.serverAddress", "0.0.0.0"),
    // Only the old versions have these two rows. Their server lines have no client port.
    key("ZOO_PORT", "clientPort"),
    constant("clientPort", "2181"),
    variable("ZOO_SERVERS", Servers),
    constant("server.1", "localhost:2888:3888"),
    variable("ZOO_MY_ID", ServerId),
    key("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
    variable("ZOO_CFG_EXTRA", Lines),
    variable("ZOO_CONF_DIR", Untranslated).or("/conf"),
    variable("ZOO_LOG_DIR", Untranslated).or("/logs"),
    variable("ZOO_LOG4J_PROP", Untranslated),
    variable("ZOO_DATADIR_AUTOCREATE_DISABLE", Untranslated),
];
