//! Data is never written into a file that already has the temporary name.

use super::{ask, start};
use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    process::Command,
};
use support::script;

/// Danger: a backup inherits the mode of a leftover, or is readable through another link to it; or it
/// replaces a running backup, or another program's file.
#[test]
fn backup_does_not_reuse_a_leftover() {
    let home = support::directory();
    let (_server, address) = start(home.path(), &["admin.rateLimiterIntervalInMS=0"]);
    let path = |name: &str| home.path().join(name);
    let backup = |name: &str| {
        let words = ["backup", name, "--server", &format!("http://{address}")];
        script::run(Command::new(support::program()).args(words).current_dir(home.path()))
    };
    let public = File::create(path("public")).expect("a file");
    public.set_permissions(Permissions::from_mode(0o644)).expect("a mode");
    fs::hard_link(path("public"), path("file.partial")).expect("a link");
    symlink("public", path("link.partial")).expect("a link");

    public.lock().expect("a lock");
    backup("file").fails(1, "being written by another");
    public.unlock().expect("a lock");
    for name in ["file", "link"] {
        backup(name).ok();
        assert_eq!(fs::symlink_metadata(path(name)).expect("a backup").permissions().mode() & 0o777, 0o600);
        assert_eq!(public.metadata().expect("a file").len(), 0);
    }

    fs::write(path("foreign.partial"), "mine").expect("a file");
    backup("foreign").fails(1, "foreign.partial exists, and zkfast did not write it");
    assert_eq!(fs::read_to_string(path("foreign.partial")).expect("a file"), "mine");
}

/// Danger: an uploaded snapshot is readable through a leftover.
#[test]
fn upload_does_not_reuse_a_leftover() {
    let home = support::directory();
    let (_server, address) = start(home.path(), &[]);
    let path = home.path().join("data/version-2/writing-snapshot.upload");
    let leftover = File::create(&path).expect("a file");
    let head = format!(
        "POST /commands/restore HTTP/1.0\r\n{}Content-Length: 6",
        support::http::local_login(address)
    );
    let (_, _, body) = ask(address, &format!("{head}\r\n\r\nsecret"));
    assert!(!path.exists(), "{body}");
    assert_eq!(leftover.metadata().expect("a file").len(), 0);
}
