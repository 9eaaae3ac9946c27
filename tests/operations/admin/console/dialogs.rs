//! What a user can do to a dialog while its request waits for the server, and after it has failed.

use super::{Browser, WRITABLE, fresh, own_acl};
use zkfast_wire::OpCode;

impl Browser {
    /// Clicks on a button, and holds back its POST until the page's `release()` is called.
    fn send_slowly(&mut self, button: &str) {
        self.run(
            "window.release = null;
            const plain = fetch;
            window.fetch = async (path, options) => {
                if (options.method == 'POST') {
                    window.fetch = plain;
                    await new Promise((resolve) => window.release = resolve);
                }
                return plain(path, options);
            }",
        );
        self.tap(&format!("#{button}"));
        self.until("window.release != null");
    }

    /// Tries every way out of a dialog whose request is under way.
    fn try_to_leave(&mut self, dialog: &str, cancel: &str) {
        self.press("Escape");
        self.press("Escape");
        self.click(cancel);
        assert_eq!(self.run(&format!("{dialog}.open")), true);
        // As a phone's back gesture does.
        self.run(&format!("{dialog}.close()"));
        self.until(&format!("{dialog}.open"));
    }
}

/// Danger: the user takes a refused write for saved, a sent one for cancelled, or loses typed text.
#[test]
#[ignore = "needs chromium"]
fn editor_shows_the_outcome_of_a_slow_save_and_keeps_the_text() {
    let (server, address) = fresh(&WRITABLE);
    let mut ann = server.client_as("ann:secret", 600_000);
    ann.create("/config", b"old", 0).expect("a node");
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/config"));
    browser.see("Show history");
    browser.click("do-set");
    browser.fill("new-data", "mine");
    browser.send_slowly("edit-do");
    browser.try_to_leave("editor", "edit-cancel");
    browser.fill("new-data", "typed too late");
    assert_eq!(browser.run("document.getElementById('new-data').value"), "mine");

    ann.call(OpCode::SetAcl, &support::client::set_acl("/config", &own_acl(), -1)).expect("an ACL");
    browser.run("release()");
    browser.until("document.getElementById('edit-error').checkVisibility()");
    browser.run("document.activeElement.blur()");
    browser.press("Escape");
    browser.see("Your text is not saved");

    // Escape closes only the login dialog.
    browser.click("edit-login");
    browser.press("Escape");
    browser.until("editor.open && !dialog.open");
    browser.log_in("ann", "secret");
    browser.save();
    assert_eq!(ann.get("/config", false).expect("the node").0, Some(b"mine".into()));
}

/// Danger: the user chooses Cancel, and the session is closed all the same.
#[test]
#[ignore = "needs chromium"]
fn closing_a_session_cannot_be_cancelled_once_it_is_sent() {
    let (server, address) = fresh(&WRITABLE);
    let client = server.client(600_000);
    let mut browser = Browser::open_as_administrator(address, "#/clients");
    let button = format!("close-{}", client.session);
    browser.until(&format!("document.getElementById({button:?}) != null"));
    browser.click(&button);
    browser.send_slowly("closer-do");
    browser.try_to_leave("closer", "closer-cancel");
    browser.run("release()");
    browser.until(&format!("!closer.open && document.getElementById({button:?}) == null"));
}
