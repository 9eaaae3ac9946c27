//! `backup --force`, and the backup job of Kubernetes, after a server has lost its data.

use super::{follow_advice, restored_count, run, serve, shell, write};
use std::{fs, path::Path};
use support::{Ran, Server, script};

/// Danger: a loss that has left no trace in the directory destroys the only good backup.
#[test]
fn force_keeps_a_backup_that_is_newer_than_the_server() {
    let home = support::directory();
    let (home, server) = (home.path(), serve(home.path()));
    for count in [10, 20] {
        write(&mut server.client(60_000), 10);
        run(home, "zkfast backup b --from zoo.cfg --force").expect(0, &[]);
        assert_eq!(restored_count(home, "b"), count);
    }
    server.kill();
    run(home, "rm data/version-2/log.1; zkfast backup b --from zoo.cfg --force")
        .expect(1, &["log.1 is missing"]);
    run(home, "zkfast backup b --from zoo.cfg --force --salvage").expect(1, &["b ends at 0x18"]);
    let refusal = run(home, "rm data/version-2/neededLog; zkfast backup b --from zoo.cfg --force")
        .expect(1, &["b ends at 0x18"]);
    assert_eq!(restored_count(home, "b"), 20);
    follow_advice(home, &refusal).expect(0, &["Wrote b"]);
    assert_eq!((restored_count(home, "b"), restored_count(home, "b.0x18")), (0, 20));
}

/// Runs the script of the CronJob, which keeps one backup.
fn run_job(home: &Path, server: &Server) -> Ran {
    let manifest = fs::read_to_string(support::repository().join("packaging/kubernetes/backup.yaml"));
    let manifest = manifest.expect("a manifest");
    let job =
        manifest.split_once("- |\n").and_then(|(_, rest)| rest.split_once("envFrom:")).expect("a script").0;
    script::run(shell(home, job).env("MEMBERS", server.admin_url()).env("KEEP", "1"))
}

/// Danger: after all volumes are lost, backups of the new tree push the last good one out.
#[test]
fn job_keeps_its_backups_until_the_lost_data_is_restored() {
    let home = support::directory();
    let (home, server) = (home.path(), serve(home.path()));
    write(&mut server.client(60_000), 10);
    run_job(home, &server).expect(0, &[]);
    server.kill();

    fs::remove_dir_all(home.join("data")).expect("the volume");
    let server = serve(home);
    run_job(home, &server).expect(1, &["latest ends at 0xc"]);
    // The clients recreate their znodes, and the zxids overtake those of the backup.
    write(&mut server.client(60_000), 30);
    run_job(home, &server).expect(1, &["would have none of them"]);
    assert_eq!(restored_count(home, "zkfast-*.backup"), 10);

    assert!(server.stop().success());
    run(home, "zkfast restore latest --config zoo.cfg --force").expect(0, &[]);
    let server = serve(home);
    write(&mut server.client(60_000), 1);
    run_job(home, &server).expect(0, &[]);
    assert_eq!(restored_count(home, "zkfast-*.backup"), 11);

    // The restore of a subtree creates its znodes again.
    run(
        home,
        &format!(
            "for words in 'deleteall /app' 'restore /app latest'; do zkfast cli --server {} $words; done",
            server.address
        ),
    )
    .expect(0, &[]);
    run_job(home, &server).expect(0, &[]);

    // The operator has emptied the tree on purpose.
    run(home, &format!("zkfast cli --server {} deleteall /app", server.address)).ok();
    let refusal = run_job(home, &server).expect(1, &["would have none of them"]);
    follow_advice(home, &refusal).expect(0, &[]);
    run_job(home, &server).expect(0, &[]);
    assert_eq!((restored_count(home, "zkfast-*.backup"), restored_count(home, "latest.0x*")), (0, 11));
}
