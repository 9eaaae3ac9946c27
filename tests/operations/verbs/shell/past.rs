//! A server's past, written as a log with chosen times; and commands as the manual and the shell print them.

use super::Bench;
use std::{fs, path::Path, process::Command};
use support::{Kind, Ran, Server, Settings};
use zkfast_storage::segment::{LOG_HEADER, push_record};
use zkfast_wire::{
    Acl, OpCode, SessionId, Txn, TxnHeader, Zxid,
    txn::{CreateTxn, CreateTxnMode, SetDataTxn},
};

/// For `bash -c`, with the program as `$0`.
pub(super) const ZKFAST_FUNCTION: &str = "zkfast() { \"$0\" \"$@\"; }";

#[derive(Default)]
pub(super) struct PastLog {
    records: Vec<u8>,
    /// The zxid of the first of `records`.
    first: Option<i64>,
    /// The last zxid.
    pub(super) last: i64,
    /// The leader's clock.
    pub(super) time_ms: i64,
}

impl PastLog {
    pub(super) fn push(&mut self, kind: OpCode, txn: &Txn<'_>) {
        self.last += 1;
        self.first.get_or_insert(self.last);
        let header =
            TxnHeader { session: SessionId(1), cxid: 1, zxid: Zxid(self.last), time_ms: self.time_ms, kind };
        let mut transaction = Vec::new();
        txn.encode_record(&header, &mut transaction);
        push_record(&mut self.records, &transaction);
    }

    pub(super) fn create(&mut self, path: &str, data: Option<&[u8]>) {
        let mode = CreateTxnMode::Create { ephemeral: false };
        let create = CreateTxn { path: path.into(), data, acl: vec![Acl::OPEN], parent_cversion: -1, mode };
        self.push(OpCode::Create, &Txn::Create(create));
    }

    pub(super) fn set(&mut self, path: &str, data: &[u8], version: i32) {
        self.push(
            OpCode::SetData,
            &Txn::SetData(SetDataTxn { path: path.into(), data: Some(data), version }),
        );
    }

    /// Takes and releases a lock.
    pub(super) fn use_lock(&mut self, parent: &str) {
        let path = format!("{parent}/holder");
        self.create(&path, None);
        self.push(OpCode::Delete, &Txn::Delete { path: path.into() });
    }

    /// The server needs `snapshot.trust.empty=true`.
    pub(super) fn write(mut self, home: &Path) {
        self.roll(home);
    }

    /// Writes the transactions since the last call as one log.
    pub(super) fn roll(&mut self, home: &Path) {
        let directory = home.join("data/version-2");
        fs::create_dir_all(&directory).expect("a directory");
        let log = directory.join(format!("log.{:x}", self.first.take().unwrap_or(1)));
        fs::write(log, [&LOG_HEADER[..], &std::mem::take(&mut self.records)].concat()).expect("a log");
    }

    pub(super) fn start(self) -> Bench {
        let home = support::directory();
        self.write(home.path());
        let lines = "maxSessionTimeout=600000\nforceSync=no\nsnapshot.trust.empty=true";
        Bench { server: Server::start(Kind::Zkfast, home.path(), &Settings::with(&[lines])), home }
    }
}

/// The runbook's commands that measure, list and delete.
pub(super) fn runbook_steps() -> [String; 3] {
    let page = fs::read_to_string(support::repository().join("docs/runbooks.md")).expect("the page");
    let blocks = page.split("<!-- on a full tree -->\n```sh\n").skip(1);
    let steps = blocks.map(|rest| rest.split_once("```").expect("the end of the block").0.to_owned());
    Vec::from_iter(steps).try_into().expect("three steps")
}

/// The one undo command in a shell's output.
#[track_caller]
pub(super) fn undo_command(output: &str) -> &str {
    let commands = Vec::from_iter(output.lines().filter_map(|line| line.split_once("host run: ")));
    assert_eq!(commands.len(), 1, "{output}");
    commands[0].1
}

impl Bench {
    /// Runs commands as on the server's host.
    pub(super) fn on_host(&self, commands: &str) -> Ran {
        let mut bash = Command::new("bash");
        bash.args([
            "-e",
            "-o",
            "pipefail",
            "-c",
            &format!("{ZKFAST_FUNCTION}\n{commands}"),
            support::program(),
        ]);
        bash.env("ZOOCFG", support::server::config_path(self.home.path(), self.server.address.port()));
        Ran::of(bash.env("ZKFAST_SERVER", self.server.address.to_string()), "")
    }
}
