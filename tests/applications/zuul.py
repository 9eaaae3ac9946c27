"""Zuul over TLS, with two schedulers and an executor. An item is a git tag whose job has succeeded."""

import sys
from pathlib import Path

from harness.application import INSTALLED, Application, install_python
from harness.ensemble import SECURE_HOSTS
from harness.postgresql import postgresql, sql
from harness.processes import Process, run, until

FILES = {
    "tenants.yaml": "- tenant: {name: test, source: {local: {config-projects: [project]}}}",
    "project/play.yaml": "- {hosts: localhost, gather_facts: false, tasks: [{debug: {var: zuul.ref}}]}",
    "project/zuul.yaml": """
- pipeline: {name: tags, manager: independent, trigger: {local: [{event: ref-updated, ref: refs/tags/.*}]}}
- job: {name: base, parent: null, run: play.yaml}
- project: {tags: {jobs: [base]}}""",
}
GIT = ["git", "-C", "project", "-c", "user.name=Test", "-c", "user.email=test@localhost"]


def start_component(program: str, name: str) -> Process:
    here = Path.cwd()
    (here / name / "jobs").mkdir(parents=True)
    Path(f"{name}.conf").write_text(f"""
        [zookeeper]
        hosts={SECURE_HOSTS}
        session_timeout=30
        tls_ca=ca.pem
        tls_cert=client.crt
        tls_key=client.key
        [keystore]
        password=secret
        [database]
        dburi=postgresql+psycopg2://postgres@127.0.0.1/postgres
        [connection local]
        driver=git
        baseurl=file://{here}
        poll_delay=2
        [{program}]
        tenant_config={here}/tenants.yaml
        command_socket={here}/{name}/socket
        state_dir={here}/{name}
        git_dir={here}/{name}/git
        job_dir={here}/{name}/jobs
        ansible_root={INSTALLED}/ansible
        manage_ansible=false
        private_key_file={here}/ssh-key
        trusted_ro_paths={sys.base_prefix}
        load_multiplier=100
    """)
    return Process(name, INSTALLED / f"zuul/bin/zuul-{program}", "-f", "-c", f"{name}.conf")


class Zuul(Application):
    def install(self) -> None:
        postgresql()
        # GitPython 3.3 needs a newer Git than Debian 12 has.
        install_python("zuul", "zuul==15.1.0", "GitPython==3.1.62")
        # Zuul requires both versions of Ansible. The job needs none of their collections.
        install_python("ansible/11", "ansible-core==2.18.20", "google-re2", "voluptuous")
        install_python("ansible/13", "ansible-core==2.20.10")

    def start(self) -> None:
        run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", "ssh-key")
        run("git", "init", "--initial-branch=master", "project")
        for name, text in FILES.items():
            Path(name).write_text(text)
        run(*GIT, "add", ".")
        run(*GIT, "commit", "--message=Start")
        run(*postgresql(), "initdb", "--username=postgres", "--encoding=UTF8", "--no-sync", "database")
        Process("postgres", *postgresql(), "postgres", "-D", "database", "-k", ".", "-c", "dynamic_shared_memory_type=mmap")
        until("PostgreSQL serves", lambda: sql("SELECT 1"))
        self.first = start_component("scheduler", "scheduler1")
        start_component("executor", "executor")
        until("the tenant is loaded", lambda: "Config priming complete" in Path("scheduler1.log").read_text())

    def write(self, number: int) -> None:
        run(*GIT, "tag", str(number))
        until("the job has succeeded", lambda: number in self.read(), seconds=90)

    def read(self) -> set[int]:
        tags = sql("SELECT ref FROM zuul_build JOIN zuul_ref ON zuul_ref.id = ref_id WHERE result = 'SUCCESS'")
        return {int(tag.removeprefix("refs/tags/")) for tag in tags.split()}

    def fail_over(self) -> None:
        start_component("scheduler", "scheduler2")
        before = self.read()
        self.first.kill()
        until("the second scheduler completes a job", lambda: self.read() - before)
        self.first.start()
