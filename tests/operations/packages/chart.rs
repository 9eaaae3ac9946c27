//! The Helm chart, and the manifests that are generated from it. No cluster is needed.

use super::{
    container::image_variables,
    isolated,
    manifest::{self, list, spec, text},
    packaging,
};
use serde_json::{Value, json};
use std::{fs, process::Command};
use support::{script, tools};

const SECURED: &str = "admin.enabled=true,backup.enabled=true,tls.secretName=keys,tls.quorum=require";

fn helm(arguments: &[&str], values: &str) -> Command {
    let mut helm = Command::new(tools::require("conda/bin/helm"));
    helm.args(arguments).arg(packaging("helm/zkfast")).args(["--set", values]);
    helm
}

fn render(values: &str) -> Vec<Value> {
    let home = support::directory();
    let file = home.path().join("all.yaml");
    fs::write(&file, script::transcript(&mut helm(&["template", "zkfast"], values))).expect("a file");
    manifest::read(&file)
}

/// Danger: the chart has changed, and users of the plain manifests do not get the change.
#[test]
fn plain_manifests_are_current() {
    tools::require("conda/bin/helm");
    let home = support::directory();
    script::transcript(Command::new(packaging("helm/manifests.sh")).arg(home.path()));
    let diff = script::run(Command::new("diff").arg("-ru").arg(packaging("kubernetes")).arg(home.path()));
    assert!(diff.status.success(), "run packaging/helm/manifests.sh:\n{}", script::text(&diff.stdout));
    let chart = &manifest::read(&packaging("helm/zkfast/Chart.yaml"))[0];
    assert_eq!([&chart["version"], &chart["appVersion"]], [env!("CARGO_PKG_VERSION"); 2]);
}

/// Danger: Kubernetes refuses the manifest over a released one, because an immutable field differs.
#[test]
fn immutable_fields_are_as_released() {
    let resources = render("");
    let set = spec(&resources, "StatefulSet");
    assert_eq!(set["serviceName"], "zkfast-members");
    assert_eq!(set["podManagementPolicy"], "Parallel");
    assert_eq!(set["selector"], json!({"matchLabels": {"app.kubernetes.io/name": "zkfast"}}));
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "20Gi"}}});
    assert_eq!(set["volumeClaimTemplates"], json!([{"metadata": {"name": "data"}, "spec": claim}]));
}

/// Danger: an optional part renders a field that Kubernetes does not know, or refers to another release's resources.
#[test]
fn chart_with_all_options_passes_lint_and_schema() {
    let values = format!(
        "{SECURED},fullnameOverride=zoo,replicas=6,observers=1,disruptionBudget.maxUnavailable=2,storage.className=fast,\
         tls.plainClients=false,serviceMonitor.enabled=true,zoneSpread=DoNotSchedule,onePodPerNode=false,nodeSelector.disk=ssd,\
         tolerations[0].key=zoo,image.pullSecrets[0].name=login,podAnnotations.a=b,env[0].name=A,env[0].value=b,config[0]=snapCount=9"
    );
    for values in ["", "replicas=1", &values] {
        script::transcript(&mut helm(&["lint", "--strict"], values));
    }
    let resources = render(&values);
    // The validator has no schema for custom resources.
    let known = resources.iter().filter(|resource| resource["kind"] != "ServiceMonitor");
    let known: String = known.map(|resource| format!("---\n{resource}\n")).collect();
    let home = support::directory();
    let file = home.path().join("known.yaml");
    fs::write(&file, &known).expect("a file");
    let mut validator = Command::new(tools::require("python/bin/kubernetes-validate"));
    let report = script::transcript(validator.arg("--strict").arg(file));
    assert_eq!(report.matches(" passed for resource ").count(), 11, "{report}");
    for name in ["/name\":\"zkfast", "zkfast-members", "zkfast-admin", "zkfast-backup", "zkfast-update"] {
        assert!(!known.contains(name), "{name}");
    }

    let (monitor, members) = (spec(&resources, "ServiceMonitor"), spec(&resources, "Service"));
    assert_eq!(monitor["selector"]["matchLabels"], members["selector"]);
    assert!(list(&members["ports"]).any(|port| port["name"] == monitor["endpoints"][0]["port"]));
    let label = json!({"action": "replace", "targetLabel": "ensemble", "replacement": "zoo"});
    assert!(list(&monitor["endpoints"][0]["relabelings"]).any(|rule| *rule == label));
    assert_eq!(spec(&resources, "NetworkPolicy")["ingress"][2]["ports"], json!([{"port": 2281}]));
}

/// Danger: a mistake in the values costs the quorum or the backups, or silently leaves TLS off.
#[test]
fn unsafe_values_are_refused() {
    for (values, reason) in [
        ("replicas=2", "3 voters"),
        ("observers=2", "3 voters"),
        ("replicas=4,disruptionBudget.maxUnavailable=2", "less than half"),
        ("backup.enabled=true", "admin.enabled"),
        ("env[0].name=ZOO_CFG_EXTRA,env[0].value=a", "into config"),
        ("storage.size=20GB", "size"),
        ("backup.keep=0", "keep"),
        ("tls.quorum=require", "tls.secretName"),
        ("tls.secretname=keys", "secretname"),
        ("fullnameOverride=a.b", "fullnameOverride"),
    ] {
        let output = script::run(&mut helm(&["template", "zkfast"], values));
        assert!(!output.status.success(), "{values}");
        assert!(script::text(&output.stderr).contains(reason), "{values}: {output:?}");
    }
}

/// Danger: members at neighbouring steps cannot connect, or the last step still accepts plain text.
#[test]
fn quorum_tls_is_enabled_in_three_steps() {
    for (step, calls_with_tls, accepts_both) in
        [("accept", false, true), ("use", true, true), ("require", true, false)]
    {
        let set = spec(&render(&format!("tls.secretName=keys,tls.quorum={step}")), "StatefulSet").to_string();
        assert!(
            set.contains(&format!(" sslQuorum={calls_with_tls} portUnification={accepts_both} ")),
            "{step}"
        );
    }
}

/// Danger: `helm upgrade` restarts no pod, or stops a second member while one is down.
#[test]
fn update_job_replaces_one_member_at_a_time() {
    let resources = render("");
    let job = resources.iter().find(|resource| resource["kind"] == "Job").expect("a job");
    assert!(text(&job["metadata"]["annotations"]["helm.sh/hook"]).contains("post-upgrade,post-rollback"));
    let container = &job["spec"]["template"]["spec"]["containers"][0];
    let home = support::directory();
    let mut test = Command::new("bash");
    test.arg(script::test_file("operations/packages/updates.sh"))
        .args(list(&container["command"]).map(text))
        .envs(list(&container["env"]).map(|variable| (text(&variable["name"]), text(&variable["value"]))));
    script::transcript(test.current_dir(home.path()));
}

/// Danger: a documented command fails in a real pod, for example because it cannot write to `/tmp`.
#[test]
fn documented_commands_run_with_the_pods_mounts_and_user() {
    let Some(mut pods) = isolated("chart.sh") else { return };
    let home = support::directory();
    let (three, five) = (render(SECURED), render(&format!("{SECURED},replicas=5,observers=2")));
    for (file, owner) in [
        ("three.json", spec(&three, "StatefulSet")),
        ("five.json", spec(&five, "StatefulSet")),
        ("backup.json", &spec(&three, "CronJob")["jobTemplate"]["spec"]),
    ] {
        fs::write(home.path().join(file), owner["template"]["spec"].to_string()).expect("a file");
    }
    let root = home.path().to_str().expect("UTF-8");
    pods.args(
        image_variables(home.path())
            .iter()
            .map(|(name, value)| format!("{name}={}", value.replace(root, ""))),
    )
    .env("program", support::program())
    .env("repository", support::repository());
    script::transcript(pods.current_dir(home.path()));
}
