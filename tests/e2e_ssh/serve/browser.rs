//! A real Chromium, driven by the keyboard through its DevTools pipe.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use runbook_tests::TestEnv;
use serde_json::{Value, json};

/// Chromium reads commands from descriptor 3, and answers on 4. Its sandbox doesn't work for root.
const START: &str = r#"[ "$(id -u)" != 0 ] || set -- --no-sandbox
exec chromium --headless --disable-gpu --disable-quic --disable-dev-shm-usage --no-first-run --no-proxy-server \
  --disable-background-networking --disable-component-update --disable-sync --hide-scrollbars \
  --host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' --user-data-dir="$HOME/chromium" \
  --remote-debugging-pipe "$@" about:blank 3<&0 4>&1 < /dev/null > /dev/null 2>&1"#;

pub(super) struct Browser {
    child: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    calls: u64,
    /// The errors of scripts, and what the content security policy has refused.
    pub(super) complaints: Vec<String>,
}

impl Browser {
    pub(super) fn start(env: &TestEnv) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", START]).env("HOME", env.home()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("sh starts");
        let answers = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut browser = Self { child, answers, session: Value::Null, calls: 0, complaints: Vec::new() };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        browser.session = attached["sessionId"].clone();
        for method in ["Log.enable", "Runtime.enable"] {
            browser.call(method, json!({}));
        }
        browser
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": parameters });
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        self.child
            .stdin
            .as_ref()
            .expect("it is piped")
            .write_all(format!("{call}\0").as_bytes())
            .expect("Chromium runs");
        loop {
            let mut bytes = Vec::new();
            self.answers.read_until(0, &mut bytes).expect("Chromium runs");
            bytes.pop();
            let mut answer: Value = serde_json::from_slice(&bytes).expect("Chromium answers: tests/install chromium");
            if answer["id"] == self.calls {
                return answer["result"].take();
            }
            if answer["method"] == "Runtime.exceptionThrown" || answer["params"]["entry"]["source"] == "security" {
                self.complaints.push(answer.to_string());
            }
        }
    }

    pub(super) fn open(&mut self, link: &str) {
        self.call("Page.navigate", json!({ "url": link }));
    }

    /// Returns the value of an expression. It's null while the browser changes pages.
    pub(super) fn value(&mut self, expression: &str) -> Value {
        self.call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true }))["result"]["value"]
            .take()
    }

    /// Waits until the page shows a text, without loading it again. Returns all of its text.
    pub(super) fn sees(&mut self, wanted: &str) -> String {
        let began = Instant::now();
        loop {
            let text = self.value("document.readyState == 'complete' ? document.body.innerText : ''");
            let text = text.as_str().unwrap_or_default();
            if text.contains(wanted) {
                return text.to_owned();
            }
            assert!(began.elapsed() < Duration::from_secs(180), "no {wanted:?} in:\n{text}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn key(&mut self, key: &str, code: u32, text: &str) {
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Presses Enter, and waits until the page is left.
    fn enter(&mut self) {
        self.value("window.isOld = true");
        self.key("Enter", 13, "\r");
        runbook_tests::wait_until("the next page", Duration::from_secs(120), || self.value("!window.isOld") == true);
    }

    /// Goes to a link or button with Tab, and presses Enter.
    pub(super) fn press(&mut self, label: &str) {
        self.sees(label);
        let is_there = format!(
            "document.activeElement.matches('a, button') && document.activeElement.innerText.includes({label:?})"
        );
        for _ in 0..200 {
            self.key("Tab", 9, "");
            if self.value(&is_there) == true {
                return self.enter();
            }
        }
        panic!("the keyboard doesn't reach {label:?} in:\n{}", self.sees(label));
    }

    /// Types into the field that has the focus, and presses Enter.
    pub(super) fn types(&mut self, text: &str) {
        let has_focus = || self.value("document.activeElement.name") == "answer";
        runbook_tests::wait_until("the field has the focus", Duration::from_secs(60), has_focus);
        self.call("Input.insertText", json!({ "text": text }));
        self.enter();
    }

    /// Checks that the page fits a phone in the dark, and a desktop in the light. If `RUNBOOK_TEST_SCREENSHOTS` names
    /// a folder, pictures of both go there.
    pub(super) fn looks_right(&mut self, name: &str) {
        let grounds = [(390, 844, "dark"), (1100, 760, "light")].map(|(width, height, scheme)| {
            let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
            self.call("Emulation.setDeviceMetricsOverride", size);
            let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
            self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
            assert_eq!(self.value("document.documentElement.scrollWidth"), width, "{name} is too wide");
            if let Ok(folder) = std::env::var("RUNBOOK_TEST_SCREENSHOTS") {
                let picture = self.call("Page.captureScreenshot", json!({}))["data"].take();
                let mut decode = Command::new("sh");
                decode.args(["-c", "base64 -d > \"$0\"", &format!("{folder}/{name}-{scheme}.png")]);
                let mut decode = decode.stdin(Stdio::piped()).spawn().expect("sh starts");
                let picture = picture.as_str().expect("there is a picture").as_bytes();
                decode.stdin.take().expect("it is piped").write_all(picture).expect("base64 reads it");
                assert!(decode.wait().is_ok_and(|status| status.success()));
            }
            self.value("getComputedStyle(document.body).backgroundColor")
        });
        assert_ne!(grounds[0], grounds[1], "{name} looks the same in the dark");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends when its pipe is closed.
        drop(self.child.wait());
    }
}
