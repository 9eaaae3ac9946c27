"""The operations of an application's test, and the download of applications into target/tools/applications."""

import platform
import shutil
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path

from launcher import REPOSITORY, TOOLS

from .ensemble import HOSTS
from .processes import JAVA, Process, run

INSTALLED = TOOLS / "applications"
SOURCES = REPOSITORY / "tests/applications"


class Application(ABC):
    # Whether the ensemble also moves to Apache and back under this application.
    migrates = False

    @abstractmethod
    def install(self) -> None: ...

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def write(self, number: int) -> None:
        """Does the main job once, and so stores an item. It may fail during a fault."""

    @abstractmethod
    def read(self) -> set[int]:
        """The items that are intact."""

    @abstractmethod
    def fail_over(self) -> None:
        """Ends the active process, awaits its successor, and starts it again. Another thread writes meanwhile."""


def install_once(name: str, packages: list[str], download: Callable[[Path], None]) -> None:
    stamp, text = INSTALLED / name / "packages", " ".join(packages)
    if not stamp.exists() or stamp.read_text() != text:
        print(f"Downloading into target/tools, with dependencies: {text}", flush=True)
        shutil.rmtree(stamp.parent, ignore_errors=True)
        stamp.parent.mkdir(parents=True)
        download(stamp.parent)
        stamp.write_text(text)


def install_python(name: str, *packages: str) -> None:
    if sys.version_info >= (3, 15):
        sys.exit("The applications need Python 3.14: the older versions of ClickHouse and Zuul's Ansible do not run on 3.15.")

    def download(home: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", home)
        run(TOOLS / "python/bin/python", "-m", "pip", "--python", home, "install", "--no-cache-dir", "--no-compile", *packages)

    install_once(name, [*packages, f"(Python {platform.python_version()})"], download)


def write_site(path: str, properties: dict[str, object]) -> None:
    """Writes a configuration file in Hadoop's format."""
    entries = "".join(f"<property><name>{key}</name><value>{value}</value></property>" for key, value in properties.items())
    Path(path).write_text(f"<configuration>{entries}</configuration>")


class JavaApplication(Application):
    """An application from Maven. Its client is the subclass of Driver.java that is named after the Python class."""

    # Each is group:artifact:version.
    artifacts: list[str]
    flags: list[str] = []

    def __init__(self) -> None:
        self.home, self.client_class = INSTALLED / type(self).__name__.lower(), f"{type(self).__name__}Driver"

    def install(self) -> None:
        def download(home: Path) -> None:
            name = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>".format
            dependencies = "".join(f"<dependency>{name(*artifact.split(':'))}</dependency>" for artifact in self.artifacts)
            project = f"<modelVersion>4.0.0</modelVersion>{name('zkfast', home.name, 0)}<dependencies>{dependencies}</dependencies>"
            (home / "pom.xml").write_text(f"<project>{project}</project>")
            goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
            run(REPOSITORY / "tests/tools/maven", "--file", home / "pom.xml", goal, "-DoutputDirectory=lib")

        install_once(self.home.name, self.artifacts, download)
        sources = [SOURCES / "harness/Driver.java", SOURCES / f"{self.client_class}.java"]
        run(*self.java("com.sun.tools.javac.Main"), "-proc:none", "-d", self.home, *sources)

    def java(self, *words: str) -> list[str]:
        return [*JAVA, *self.flags, f"-Dhosts={HOSTS}", "-cp", f".:{self.home}:{self.home}/lib/*", *words]

    def start_client(self) -> None:
        self.client = Process("client", *self.java("Driver", self.client_class), answers=True)

    def call(self, line: str) -> str:
        outcome, _, answer = self.client.call(line).strip().partition(" ")
        assert outcome == "ok", answer
        return answer

    def write(self, number: int) -> None:
        self.call(f"write {number}")

    def read(self) -> set[int]:
        return set(map(int, self.call("read").split()))
