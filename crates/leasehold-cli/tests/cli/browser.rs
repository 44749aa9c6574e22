//! A real browser, told what to do over a pipe.

use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use leasehold_testkit::servers;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::kit::wait_until;

/// Chromium without a window. Orders go to its newest tab.
pub(crate) struct Browser {
    process: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
    page: Option<String>,
    last: u64,
    _profile: TempDir,
}

impl Browser {
    pub(crate) fn start(width: u32, height: u32) -> Self {
        let program = servers::require("chromium");
        let profile = TempDir::new().unwrap();
        // It reads orders from descriptor 3 and answers on 4.
        let script = "exec \"$0\" \"$@\" 3<&0 4>&1 < /dev/null > /dev/null 2>&1";
        let mut process = Command::new("sh")
            .args(["-c", script])
            .arg(program)
            .args([
                "--headless=new",
                "--disable-quic",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--disable-gpu",
                "--hide-scrollbars",
            ])
            // It does not start as root otherwise.
            .args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"))
            .arg("--remote-debugging-pipe")
            .arg(format!("--window-size={width},{height}"))
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut browser = Self {
            orders: process.stdin.take().unwrap(),
            answers: BufReader::new(process.stdout.take().unwrap()),
            process,
            page: None,
            last: 0,
            _profile: profile,
        };
        browser.new_tab(width, height);
        browser
    }

    /// Opens an empty tab in a window of its own, so that the others stay visible.
    pub(crate) fn new_tab(&mut self, width: u32, height: u32) {
        self.page = None;
        let tab = json!({ "url": "about:blank", "newWindow": true });
        let page = self.call("Target.createTarget", tab);
        let page = json!({ "targetId": page["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", page);
        self.page = session["sessionId"].as_str().map(Into::into);
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false
        });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Loads the page again, and waits until the old one is gone.
    pub(crate) fn reload(&mut self) {
        self.run("window.isOld = true");
        self.call("Page.reload", json!({}));
        self.wait_for("!window.isOld && document.readyState === 'complete'");
    }

    pub(crate) fn set_time_zone(&mut self, zone: &str) {
        let zone = json!({ "timezoneId": zone });
        self.call("Emulation.setTimezoneOverride", zone);
    }

    /// Opens the page at `address`, with a `password` that the browser remembers.
    pub(crate) fn log_in(&mut self, address: &str, password: &str) {
        self.open(&format!("http://me:{password}@{address}/api/locks"));
        self.wait_for("document.body.innerText.includes('observed_at')");
        self.open(&format!("http://{address}/"));
    }

    /// Shows `html` in place of a page.
    pub(crate) fn show(&mut self, html: &str) {
        let tree = self.call("Page.getFrameTree", json!({}));
        let frame = &tree["frameTree"]["frame"]["id"];
        self.call(
            "Page.setDocumentContent",
            json!({ "frameId": frame, "html": html }),
        );
    }

    /// What `script` gives in the page; null if it fails.
    pub(crate) fn run(&mut self, script: &str) -> Value {
        let script = json!({ "expression": script, "returnByValue": true });
        self.call("Runtime.evaluate", script)["result"]["value"].clone()
    }

    /// Waits until `script` gives true in the page.
    pub(crate) fn wait_for(&mut self, script: &str) {
        wait_until(script, || self.run(script) == true);
    }

    /// Clicks on the element that is chosen by `selector`, as a mouse does.
    pub(crate) fn click(&mut self, selector: &str) {
        let place = format!(
            "(() => {{ const it = document.querySelector({selector:?}); \
             it.scrollIntoViewIfNeeded(); const box = it.getBoundingClientRect(); \
             return [box.x + box.width / 2, box.y + box.height / 2]; }})()"
        );
        let place = self.run(&place);
        for kind in ["mousePressed", "mouseReleased"] {
            let mouse = json!({
                "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1
            });
            self.call("Input.dispatchMouseEvent", mouse);
        }
    }

    /// Types `text` where the focus is.
    pub(crate) fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Presses Shift+Tab.
    pub(crate) fn tab_back(&mut self) {
        self.press(json!({ "key": "Tab", "windowsVirtualKeyCode": 9, "modifiers": 8 }));
    }

    /// Presses Enter.
    pub(crate) fn enter(&mut self) {
        self.press(json!({ "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r" }));
    }

    /// Presses Escape.
    pub(crate) fn escape(&mut self) {
        self.press(json!({ "key": "Escape", "windowsVirtualKeyCode": 27 }));
    }

    fn press(&mut self, mut key: Value) {
        for kind in ["keyDown", "keyUp"] {
            key["type"] = kind.into();
            self.call("Input.dispatchKeyEvent", key.clone());
        }
    }

    /// Presses the browser's Back button.
    pub(crate) fn back(&mut self) {
        let history = self.call("Page.getNavigationHistory", json!({}));
        let index = usize::try_from(history["currentIndex"].as_u64().unwrap()).unwrap();
        let entry = json!({ "entryId": history["entries"][index - 1]["id"] });
        self.call("Page.navigateToHistoryEntry", entry);
    }

    /// Waits until the element that is chosen by `selector` is on the screen, and is not covered.
    pub(crate) fn wait_in_view(&mut self, selector: &str) {
        self.wait_for(&format!(
            "(() => {{ const it = document.querySelector({selector:?}); \
             const box = it.getBoundingClientRect(); \
             return it.contains(document.elementFromPoint(box.x + 4, box.y + box.height / 2)); }})()"
        ));
    }

    /// Writes what is seen into a PNG file.
    pub(crate) fn picture(&mut self, path: &Path) {
        let picture = self.call("Page.captureScreenshot", json!({}));
        let data = picture["data"].as_str().expect("a picture");
        // base64 of coreutils reads what the browser writes.
        let mut decode = Command::new("base64")
            .arg("--decode")
            .stdin(Stdio::piped())
            .stdout(std::fs::File::create(path).unwrap())
            .spawn()
            .unwrap();
        decode
            .stdin
            .take()
            .unwrap()
            .write_all(data.as_bytes())
            .unwrap();
        assert!(decode.wait().unwrap().success());
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last += 1;
        let mut order = json!({ "id": self.last, "method": method, "params": parameters });
        if let Some(page) = &self.page {
            order["sessionId"] = page.as_str().into();
        }
        self.orders
            .write_all(format!("{order}\0").as_bytes())
            .unwrap();
        loop {
            let mut answer = Vec::new();
            self.answers.read_until(0, &mut answer).unwrap();
            assert_eq!(answer.pop(), Some(0), "the browser ended at {method}");
            let answer: Value = serde_json::from_slice(&answer).unwrap();
            if answer["id"] == self.last {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].clone();
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
