//! The Helm chart, and the manifests that are generated from it. No cluster is needed.

use super::{
    manifest::{self, list, spec, text},
    packaging, run_pods,
};
use serde_json::{Value, json};
use std::{fs, process::Command};
use support::{script, tools};

const SECURED: &str = "admin.enabled=true,backup.enabled=true,tls.secretName=keys,tls.quorum=require";
const ADDITIONS: &str = "sasl.secretName=logins,commonLabels.team=a,podLabels.tier=b,priorityClassName=high,image.pullPolicy=Never,\
    serviceAccount.create=true,service.type=NodePort,service.annotations.a=b,logStorage.enabled=true,fixedUser=false,\
    extraVolumes[0].name=more,extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more,initContainers[0].name=first,\
    sidecars[0].name=second,livenessProbe.tcpSocket.port=client,startupProbe.enabled=false,readinessProbe.periodSeconds=7,\
    affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=zone,networkPolicy.allowExternal=true,\
    podSecurityContext.fsGroup=5,containerSecurityContext.readOnlyRootFilesystem=false";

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
#[ignore = "needs helm, kazoo"]
fn plain_manifests_are_current() {
    tools::require("conda/bin/helm");
    let home = support::directory();
    script::transcript(Command::new(packaging("helm/manifests.sh")).arg(home.path()));
    let diff = script::run(Command::new("diff").arg("-ru").arg(packaging("kubernetes")).arg(home.path()));
    assert!(diff.code == 0, "run packaging/helm/manifests.sh:\n{}", diff.out);
    let chart = &manifest::read(&packaging("helm/zkfast/Chart.yaml"))[0];
    assert_eq!([&chart["version"], &chart["appVersion"]], [env!("CARGO_PKG_VERSION"); 2]);
}

/// Danger: Kubernetes refuses the manifest over a released one, because an immutable field differs.
#[test]
#[ignore = "needs helm, kazoo"]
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
#[ignore = "needs helm, kazoo"]
fn chart_with_all_options_passes_lint_and_schema() {
    let values = format!(
        "{SECURED},fullnameOverride=zoo,replicas=6,observers=1,disruptionBudget.maxUnavailable=2,storage.className=fast,\
         tls.plainClients=false,serviceMonitor.enabled=true,zoneSpread=DoNotSchedule,onePodPerNode=false,nodeSelector.disk=ssd,\
         tolerations[0].key=zoo,image.pullSecrets[0].name=login,podAnnotations.a=b,env[0].name=A,env[0].value=b,config[0]=snapCount=9,\
         strictSelectors=true,commonAnnotations.a=b,service.nodePorts.tls=30001,service.ports.tls=443,\
         service.extraPorts[0].port=9,networkPolicy.allowExternalEgress=false,storage.labels.a=b,\
         {ADDITIONS}"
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
    assert_eq!(report.matches(" passed for resource ").count(), 13, "{report}");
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
#[ignore = "needs helm"]
fn unsafe_values_are_refused() {
    for (values, reason) in [
        ("replicas=2", "3 voters"),
        ("observers=2", "3 voters"),
        ("replicas=4,disruptionBudget.maxUnavailable=2", "less than half"),
        ("backup.enabled=true", "admin.enabled"),
        ("env[0].name=ZOO_CFG_EXTRA,env[0].value=a", "into config"),
        ("storage.size=20GB", "size"),
        ("networkPolicy.allowExternal=true,networkPolicy.clients[0].ipBlock.cidr=10.0.0.0/8", "any address"),
        ("backup.keep=0", "keep"),
        ("tls.quorum=require", "tls.secretName"),
        ("tls.secretName=keys,tls.plainClients=false,networkPolicy.enabled=false", "port 2181"),
        ("sasl.clients=require", "sasl.secretName"),
        ("readinessProbe.enabled=false", "lose the quorum"),
        ("tls.secretname=keys", "secretname"),
        ("fullnameOverride=a.b", "fullnameOverride"),
    ] {
        let output = script::run(&mut helm(&["template", "zkfast"], values));
        assert!(output.code != 0, "{values}");
        assert!(output.err.contains(reason), "{values}: {output:?}");
    }
}

/// Danger: members at neighbouring steps cannot connect, or the last step still accepts plain text.
#[test]
#[ignore = "needs helm, kazoo"]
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
#[ignore = "needs helm, jq, kazoo"]
fn update_job_replaces_one_member_at_a_time() {
    let resources = render("");
    let job = resources.iter().find(|resource| resource["kind"] == "Job").expect("a job");
    assert!(text(&job["metadata"]["annotations"]["helm.sh/hook"]).contains("post-upgrade,post-rollback"));
    let phase = &job["metadata"]["annotations"]["argocd.argoproj.io/hook"];
    assert_eq!(phase, "Sync", "PostSync would wait for the broken pod that the job must replace");
    let container = &job["spec"]["template"]["spec"]["containers"][0];
    let home = support::directory();
    let mut test = Command::new("bash");
    test.arg(script::test_file("operations/packages/updates.sh"))
        .args(list(&container["command"]).map(text))
        .envs(list(&container["env"]).map(|variable| (text(&variable["name"]), text(&variable["value"]))));
    script::transcript(test.current_dir(home.path()));
}

/// Danger: with `WaitForFirstConsumer`, the claim stays Pending and `helm upgrade --wait` times out.
#[test]
#[ignore = "needs helm, kazoo"]
fn backup_claim_has_a_consumer_before_the_hooks() {
    let names = ["a", "b"].map(|tag| {
        let resources = render(&format!("{SECURED},image.tag={tag}"));
        let job = resources.iter().find(|resource| resource["kind"] == "Job").expect("a job");
        assert_eq!(job["metadata"]["annotations"]["helm.sh/hook"], Value::Null);
        let volume = &job["spec"]["template"]["spec"]["volumes"][0];
        assert_eq!(volume["persistentVolumeClaim"]["claimName"], "zkfast-backups");
        job["metadata"]["name"].clone()
    });
    assert_ne!(names[0], names[1], "Kubernetes refuses to change a job's pod");
}

/// Danger: a documented command fails in a real pod, for example because it cannot write to `/tmp`.
#[test]
#[ignore = "needs curl, helm, iproute2, jq, namespaces, openssl, root"]
fn documented_commands_run_with_the_pods_mounts_and_user() {
    run_pods("chart.sh", &[]);
}

/// Danger: Curator replaces its connect string with names that it cannot resolve, or with the plain port.
#[test]
#[ignore = "needs curl, helm, iproute2, java, jq, namespaces, openssl, root"]
fn curator_clients_survive_an_update() {
    tools::require("apache/lib");
    run_pods("curator.sh", &["fresh"]);
}

/// Danger: with `reconfigEnabled`, a restart brings back the client ports that a reconfig has removed.
#[test]
#[ignore = "needs curl, helm, iproute2, java, jq, namespaces, openssl, root"]
fn curator_clients_survive_an_update_of_a_reconfigured_ensemble() {
    tools::require("apache/lib");
    run_pods("curator.sh", &["reconfigured"]);
}

/// Danger: no update can replace a broken single server; or a drain evicts a second member of an ensemble.
#[test]
#[ignore = "needs helm, kazoo"]
fn only_a_single_server_is_always_evicted_when_broken() {
    for (values, policy) in [("replicas=1", json!("AlwaysAllow")), ("", Value::Null)] {
        assert_eq!(spec(&render(values), "PodDisruptionBudget")["unhealthyPodEvictionPolicy"], policy);
    }
}

/// Danger: a value is accepted and ignored, or displaces a default that protects the quorum.
#[test]
#[ignore = "needs helm, kazoo"]
fn values_reach_the_pod_and_the_service() {
    let resources = render(ADDITIONS);
    assert!(resources.iter().all(|resource| resource["metadata"]["labels"]["team"] == "a"));
    let service =
        resources.iter().find(|resource| resource["spec"]["type"] == "NodePort").expect("a Service");
    assert_eq!(service["metadata"]["annotations"]["a"], "b");
    assert_eq!(spec(&resources, "NetworkPolicy")["ingress"][2], json!({"ports": [{"port": 2181}]}));
    let pod = &spec(&resources, "StatefulSet")["template"];
    assert_eq!(
        pod["metadata"]["labels"],
        json!({"app.kubernetes.io/name": "zkfast", "team": "a", "tier": "b", "zkfast-ensemble": "zkfast"})
    );
    assert_eq!(pod["spec"]["affinity"].as_object().expect("an affinity").len(), 2);
    for (path, expected) in [
        ("/priorityClassName", json!("high")),
        ("/serviceAccountName", json!("zkfast")),
        ("/securityContext/runAsUser", Value::Null),
        ("/securityContext/fsGroup", json!(5)),
        ("/initContainers/0/name", json!("first")),
        ("/volumes/3/name", json!("more")),
        ("/containers/1/name", json!("second")),
        ("/containers/0/volumeMounts/6/mountPath", json!("/more")),
        ("/containers/0/imagePullPolicy", json!("Never")),
        ("/containers/0/securityContext/readOnlyRootFilesystem", json!(false)),
        ("/containers/0/startupProbe", Value::Null),
        ("/containers/0/livenessProbe/httpGet", Value::Null),
        ("/containers/0/readinessProbe/periodSeconds", json!(7)),
        ("/containers/0/readinessProbe/httpGet/path", json!("/readyz")),
    ] {
        assert_eq!(pod["spec"].pointer(path).unwrap_or(&Value::Null), &expected, "{path}");
    }
}

/// Danger: `helm upgrade --reuse-values` fails or changes the pods, because the released chart lacked these values.
#[test]
#[ignore = "needs helm, kazoo"]
fn values_of_the_released_chart_suffice() {
    let absent = "nameOverride commonLabels bitnami image.registry image.pullPolicy logStorage podLabels extraVolumes extraVolumeMounts \
        initContainers sidecars startupProbe livenessProbe readinessProbe fixedUser podSecurityContext containerSecurityContext \
        serviceAccount service affinity priorityClassName networkPolicy.allowExternal tls.port sasl \
        commonAnnotations strictSelectors topologySpreadConstraints storage.accessModes storage.selector \
        storage.labels storage.annotations networkPolicy.clients networkPolicy.extraIngress \
        networkPolicy.extraEgress ";
    assert_eq!(render(&(absent.replace(' ', "=null,") + SECURED)), render(SECURED));
}

/// Danger: a subchart takes its parent's names, or ignores the parent's registry and storage class.
#[test]
#[ignore = "needs helm, kazoo"]
fn subchart_has_its_own_names_and_uses_global_values() {
    let home = support::directory();
    let (charts, file) = (home.path().join("charts"), home.path().join("all.yaml"));
    fs::create_dir(&charts).expect("a directory");
    script::transcript(Command::new("cp").arg("-R").arg(packaging("helm/zkfast")).arg(charts));
    fs::write(home.path().join("Chart.yaml"), "{apiVersion: v2, name: app, version: 1.0.0}").expect("a file");
    let values = "global.imageRegistry=mirror.example,global.storageClass=fast,global.imagePullSecrets[0]=login,\
        zkfast.nameOverride=zoo,zkfast.image.tag=a,zkfast.update.image=own.example/tools";
    let mut helm = Command::new(tools::require("conda/bin/helm"));
    fs::write(&file, script::transcript(helm.args(["template", "app", "--set", values]).arg(home.path())))
        .expect("a file");
    let resources = manifest::read(&file);
    assert!(resources.iter().all(|resource| text(&resource["metadata"]["name"]).starts_with("app-zoo")));
    let (set, job) = (spec(&resources, "StatefulSet"), spec(&resources, "Job"));
    assert_eq!(set["selector"]["matchLabels"], json!({"app.kubernetes.io/name": "app-zoo"}));
    assert_eq!(set["volumeClaimTemplates"][0]["spec"]["storageClassName"], "fast");
    for (owner, image) in [(set, "mirror.example/zkfast:a"), (job, "own.example/tools")] {
        assert_eq!(owner["template"]["spec"]["containers"][0]["image"], image);
        assert_eq!(owner["template"]["spec"]["imagePullSecrets"], json!([{"name": "login"}]));
    }
}

/// Danger: Kubernetes refuses the upgrade from Bitnami's chart. The expected fields are those of its version 13.8.8.
#[test]
#[ignore = "needs helm, kazoo"]
fn immutable_fields_can_match_those_of_bitnami() {
    let resources = render("bitnami.enabled=true,logStorage.enabled=true");
    let set = spec(&resources, "StatefulSet");
    assert_eq!(set["serviceName"], "zkfast-zookeeper-headless");
    assert_eq!(set["template"]["spec"]["serviceAccountName"], "default", "Helm deletes the old account");
    assert!(
        list(&set["volumeClaimTemplates"])
            .map(|claim| text(&claim["metadata"]["name"]))
            .eq(["data", "data-log"])
    );
    let expected = "app.kubernetes.io/component=zookeeper,app.kubernetes.io/instance=zkfast,app.kubernetes.io/name=zookeeper";
    let labels: Value = expected.split(',').filter_map(|label| label.split_once('=')).collect();
    assert_eq!(set["selector"]["matchLabels"], labels);
    assert!(spec(&resources, "Job").to_string().contains(expected));
}
