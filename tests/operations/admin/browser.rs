//! Debian's chromium without a screen, driven through the DevTools protocol: JSON, each message ended by a zero byte.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    os::{fd::OwnedFd, unix::net::UnixStream},
};
use support::{DEADLINE, Process, await_ok, await_that, http, process};

/// The password of a server's local login.
pub fn local_password(address: SocketAddr) -> String {
    http::local_login(address).split_whitespace().last().expect("a password").to_owned()
}

/// A browser with one page, and with its cache on. An error in a script of the page, or an alert, fails the
/// test.
pub struct Browser {
    child: Process,
    pipe: BufReader<UnixStream>,
    session: Option<Value>,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub fn open(url: &str) -> Self {
        let (profile, (own, other)) = (support::directory(), UnixStream::pair().expect("sockets"));
        own.set_read_timeout(Some(4 * DEADLINE)).expect("a time limit");
        // It reads descriptor 3 and writes to 4.
        let child = support::tools::command("/bin/sh")
            .args(["-c", "exec chromium \"$@\" 3<&0 4>&0 </dev/null >/dev/null", "sh"])
            .args([
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--hide-scrollbars",
                "--remote-debugging-pipe",
            ])
            // It asks nobody but the server under test.
            .args([
                "--disable-background-networking",
                "--no-proxy-server",
                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            ])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .envs(["HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"].map(|name| (name, profile.path())))
            .stdin(OwnedFd::from(other))
            .spawn()
            .expect("a shell");
        let mut browser =
            Self { child: Process(child), pipe: BufReader::new(own), session: None, _profile: profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        browser.session = Some(browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }))["sessionId"].take());
        browser.call("Runtime.enable", json!({}));
        browser.call("Page.enable", json!({}));
        browser.call("Page.navigate", json!({ "url": url }));
        browser
    }

    /// Opens the link with the local login, and goes to `place`, such as `#/tree`.
    pub fn open_as_administrator(address: SocketAddr, place: &str) -> Self {
        let mut browser = Self::open(&format!("http://{address}/#login={}", local_password(address)));
        browser.until("standing.innerText == 'administrator'");
        browser.run(&format!("location.hash = {place:?}"));
        browser
    }

    /// The addresses that the Back and Forward buttons lead to, and the present one.
    pub fn history(&mut self) -> Vec<String> {
        let entries = self.call("Page.getNavigationHistory", json!({}))["entries"].take();
        entries.as_array().expect("entries").iter().map(|entry| entry["url"].to_string()).collect()
    }

    /// The result; null for an error, as while a page loads.
    fn call(&mut self, method: &str, params: Value) -> Value {
        let mut message = json!({ "id": 1, "method": method, "params": params });
        self.session.iter().for_each(|session| message["sessionId"] = session.clone());
        self.pipe.get_mut().write_all(format!("{message}\0").as_bytes()).expect("Debian's chromium");
        for bytes in (&mut self.pipe).split(0) {
            let mut told: Value =
                serde_json::from_slice(&bytes.expect("an answer of chromium")).expect("JSON");
            assert!(
                told["method"] != "Page.javascriptDialogOpening"
                    && told["method"] != "Runtime.exceptionThrown",
                "{told}"
            );
            if told["id"] == 1 {
                return told["result"].take();
            }
        }
        panic!("Debian's chromium has ended, or is not installed");
    }

    /// The value of a script in the page.
    pub fn run(&mut self, script: &str) -> Value {
        self.call("Runtime.evaluate", json!({ "expression": script, "returnByValue": true }))["result"]["value"].take()
    }

    /// Waits until the page shows these words.
    pub fn see(&mut self, words: &str) {
        self.until(&format!("document.body.innerText.includes({words:?})"));
    }

    /// Waits until a script returns true. A failure shows the text of the page.
    pub fn until(&mut self, script: &str) {
        await_ok(script, || match self.run(&format!("({script}) || document.body.innerText.slice(-3000)")) {
            Value::Bool(true) => Ok(()),
            page => Err(page),
        });
    }

    /// The visible text of an element.
    pub fn text(&mut self, id: &str) -> String {
        self.run(&format!("document.getElementById({id:?}).innerText")).as_str().expect(id).to_owned()
    }

    /// Types over the text of a field.
    pub fn fill(&mut self, id: &str, text: &str) {
        self.run(&format!("((it) => (it.focus(), it.select()))(document.getElementById({id:?}))"));
        self.write(text);
    }

    /// Chooses an option of a list.
    pub fn choose(&mut self, id: &str, value: &str) {
        let list = format!("document.getElementById({id:?})");
        self.run(&format!("{list}.value = {value:?}; {list}.dispatchEvent(new Event('change'))"));
    }

    /// Chooses a file for a file input.
    pub fn choose_file(&mut self, id: &str, file: &std::path::Path) {
        let input = self
            .call("Runtime.evaluate", json!({ "expression": format!("document.getElementById({id:?})") }));
        self.call(
            "DOM.setFileInputFiles",
            json!({ "objectId": input["result"]["objectId"], "files": [file] }),
        );
    }

    /// Reloads the page, and waits until the old one is gone.
    pub fn reload(&mut self) {
        self.run("window.isOld = true");
        self.call("Page.reload", json!({}));
        self.until("!window.isOld");
    }

    /// Clicks on an element that can be seen.
    pub fn click(&mut self, id: &str) {
        let script =
            format!("((it) => it.checkVisibility() && (it.click(), true))(document.getElementById({id:?}))");
        assert_eq!(self.run(&script), true, "{id}");
    }

    /// Scrolls to an element and clicks on its middle, which must be on the screen and not covered.
    pub fn tap(&mut self, selector: &str) {
        self.until(&format!(
            "((it) => {{ it.scrollIntoView({{ block: 'center' }}); const box = it.getBoundingClientRect(); \
             window.tapped = {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }}; \
             return !it.disabled && it.contains(document.elementFromPoint(tapped.x, tapped.y)); }})\
             (document.querySelector({selector:?}))"
        ));
        let place = self.run("tapped");
        for kind in ["mousePressed", "mouseReleased"] {
            let event =
                json!({ "type": kind, "x": place["x"], "y": place["y"], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    /// Gives the page the screen of a phone, until the next [`look`](Self::look).
    pub fn use_phone(&mut self) {
        self.resize(390, 700);
        self.until("document.documentElement.scrollWidth == 390");
    }

    fn resize(&mut self, width: u32, height: u32) {
        self.call(
            "Emulation.setDeviceMetricsOverride",
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false }),
        );
    }

    /// Presses a key, such as `2` or `Enter`.
    pub fn press(&mut self, key: &str) {
        let (text, code) = match key {
            "Enter" => ("\r", 13),
            "Escape" => ("", 27),
            _ => ("", 0),
        };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code }),
            );
        }
    }

    /// Moves the pointer onto an element, near its right edge.
    pub fn point_at(&mut self, selector: &str) {
        let mut place = self.run(&format!(
            "((it) => (it.scrollIntoView({{ block: 'nearest' }}), it = it.getBoundingClientRect(), {{ x: it.right - 3, y: it.top + 40 }}))\
             (document.querySelector({selector:?}))"
        ));
        place["type"] = "mouseMoved".into();
        self.call("Input.dispatchMouseEvent", place);
    }

    /// Saves downloads in `folder`.
    pub fn download_to(&mut self, folder: &std::path::Path) {
        self.call("Page.setDownloadBehavior", json!({ "behavior": "allow", "downloadPath": folder }));
    }

    /// Types where the focus is.
    pub fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// The page fits a phone in the dark and a desktop by day. `ZKFAST_PICTURES` names a folder for screenshots of both.
    pub fn look(&mut self, name: &str) {
        for (width, height, scheme) in [(390, 1500, "dark"), (1400, 900, "light")] {
            self.resize(width, height);
            self.call(
                "Emulation.setEmulatedMedia",
                json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
            );
            await_that(&format!("{name} is {width} px wide"), || {
                self.run("document.documentElement.scrollWidth") == width
            });
            self.until(
                "[...document.querySelectorAll('dialog')].every((it) => it.scrollWidth <= it.clientWidth)",
            );
            let Ok(folder) = std::env::var("ZKFAST_PICTURES") else { continue };
            let status = self.call("Page.captureScreenshot", json!({}));
            let bytes = STANDARD.decode(status["data"].as_str().expect("a picture")).expect("base64");
            std::fs::write(format!("{folder}/console-{width}-{name}.png"), bytes).expect("a file");
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // So that its other processes end too.
        let _ = self.pipe.get_mut().write_all(b"{\"id\":2,\"method\":\"Browser.close\"}\0");
        process::wait(&mut self.child.0, DEADLINE);
    }
}
