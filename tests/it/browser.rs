//! Chromium, driven over two pipes: it needs no driver and no websocket.

use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The longest wait for a page: the machine may be busy with other tests.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The topmost dialog if one is open, else the page.
const TOPMOST: &str = "([...document.querySelectorAll('dialog[open]')].at(-1) ?? document)";
/// Removes from served pages what Chrome 109 lacks and the linters may miss.
const AS_CHROME_109: &str = "if (location.protocol != 'file:') {
    delete AbortSignal.any;
    delete URL.parse;
    delete URLSearchParams.prototype.size;
    delete window.PublicKeyCredential?.prototype.toJSON;
    for (const type of [Blob, Response]) delete type.prototype.bytes;
    for (const name of ['toSorted', 'toReversed', 'toSpliced', 'with']) delete Array.prototype[name];
    const parse = JSON.parse;
    JSON.parse = (text, revive) => parse(text, revive && ((key, value) => revive(key, value)));
}";
/// Gives tests the page's own instance of a module, whose path contains the version.
const LOAD_MODULE: &str = "window.load_module = name =>
    import(new URL(`${name}.js`, document.querySelector('script[type=module]').src))";

/// One of a browser's tabs.
#[derive(Clone)]
pub(crate) struct Tab(String);

/// A browser, which exits when dropped. Its methods work on the active tab.
pub(crate) struct Browser {
    process: Child,
    to: File,
    from: BufReader<File>,
    session: Option<String>,
    calls: u64,
    /// The errors that the page logged to the console.
    pub(crate) errors: Vec<String>,
}

impl Browser {
    /// Starts `program`, with its files and downloads in `dir`, and opens a page.
    pub(crate) fn open(program: &str, dir: &Path, url: &str) -> Self {
        let made = Command::new("mkfifo").args(["to", "from"]).current_dir(dir).status();
        assert!(made.unwrap().success());
        let mut command = Command::new("sh");
        command.current_dir(dir).args(["-c", "exec \"$0\" \"$@\" 3<to 4>from", program]);
        command.args(["--headless", "--remote-debugging-pipe", "--disable-gpu", "--no-first-run"]);
        command.args(["--disable-dev-shm-usage", "--disable-background-networking"]);
        command.args(["--disable-component-update", "--disable-sync", "--window-size=1280,900"]);
        // Chromium's own requests stay on this machine too.
        command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost");
        command.arg("--accept-lang=en-US");
        command.arg(format!("--user-data-dir={}", dir.join("profile").display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        // Open the pipes in the shell's order: each open blocks until the other end opens.
        let to = File::options().write(true).open(dir.join("to")).unwrap();
        let from = BufReader::new(File::open(dir.join("from")).unwrap());
        let mut browser = Self { process, to, from, session: None, calls: 0, errors: Vec::new() };
        let downloads = json!({ "behavior": "allow", "downloadPath": dir });
        browser.call("Browser.setDownloadBehavior", downloads);
        browser.open_tab(url);
        browser
    }

    /// Opens a page in a new tab, and activates it.
    pub(crate) fn open_tab(&mut self, url: &str) -> Tab {
        self.session = None;
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", attach);
        let tab = Tab(session["sessionId"].as_str().unwrap().to_owned());
        self.switch_to(&tab);
        for domain in ["Runtime.enable", "Log.enable", "Page.enable"] {
            self.call(domain, json!({}));
        }
        for source in [AS_CHROME_109, LOAD_MODULE] {
            self.run_first(source);
        }
        self.call("Page.navigate", json!({ "url": url }));
        tab
    }

    /// Runs a script in each later page of this tab, before the page's own.
    pub(crate) fn run_first(&mut self, source: &str) {
        self.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": source }));
    }

    /// Presses the middle of the first element that a selector finds, as a person would.
    pub(crate) fn tap(&mut self, selector: &str) {
        self.until(&format!("!!document.querySelector({selector:?})"));
        let at = self.value(&format!(
            "(it => {{
                it.scrollIntoView({{ block: 'center' }});
                const {{ x, y, width, height }} = it.getBoundingClientRect();
                return [x + width / 2, y + height / 2];
            }})(document.querySelector({selector:?}))"
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let event =
                json!({ "type": kind, "x": at[0], "y": at[1], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    pub(crate) fn switch_to(&mut self, Tab(session): &Tab) {
        self.session = Some(session.clone());
        self.call("Page.bringToFront", json!({}));
    }

    /// The value of an expression in the page.
    pub(crate) fn value(&mut self, expression: &str) -> Value {
        let call = json!({ "expression": expression, "returnByValue": true });
        self.call("Runtime.evaluate", call)["result"]["value"].take()
    }

    /// The text that people see in the first element that a selector finds.
    pub(crate) fn text(&mut self, selector: &str) -> String {
        let found = self.value(&format!("document.querySelector({selector:?})?.innerText ?? ''"));
        found.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until an expression is true.
    #[track_caller]
    pub(crate) fn until(&mut self, expression: &str) {
        let started = Instant::now();
        while self.value(expression) != true {
            if started.elapsed() > WAIT_MAX {
                let shown = self.text("body");
                panic!("never true: {expression}\n{shown}\n{:#?}", self.errors);
            }
            std::thread::sleep(Duration::from_millis(25));
        }
    }

    /// Waits until the first element that a selector finds shows a text. Whitespace is collapsed.
    #[track_caller]
    pub(crate) fn shows(&mut self, selector: &str, text: &str) {
        let shown = format!("document.querySelector({selector:?})?.innerText");
        self.until(&format!(r"{shown}.replace(/\s+/g, ' ').includes({})", json!(text)));
    }

    /// Clicks the first control with this name, as soon as there is one.
    #[track_caller]
    pub(crate) fn click(&mut self, name: &str) {
        let all = format!("[...{TOPMOST}.querySelectorAll('a, button, label')]");
        let named = format!(r"(it.ariaLabel ?? it.innerText).split('\n')[0].trim() == {name:?}");
        self.until(&format!("(it => (it?.click(), !!it))({all}.find(it => {named}))"));
    }

    /// Types into the field with this `name`, in place of what it holds.
    #[track_caller]
    pub(crate) fn fill(&mut self, name: &str, text: &str) {
        let field = format!("{TOPMOST}.querySelector('[name={name:?}]')");
        self.until(&format!("(it => (it?.focus(), it?.select(), !!it))({field})"));
        self.write(text);
    }

    /// Selects an option of the list with this `name`.
    #[track_caller]
    pub(crate) fn choose(&mut self, name: &str, value: &str) {
        let list = format!("{TOPMOST}.querySelector('select[name={name:?}]')");
        let edit = "it.dispatchEvent(new Event('input', { bubbles: true }))";
        self.until(&format!("(it => (it.value = {value:?}, {edit}))({list})"));
    }

    /// Chooses a file in the field with this `name`.
    #[track_caller]
    pub(crate) fn attach(&mut self, name: &str, file: &Path) {
        let field = format!("{TOPMOST}.querySelector('[type=file][name={name:?}]')");
        self.until(&format!("!!{field}"));
        let found = self.call("Runtime.evaluate", json!({ "expression": field }));
        let files = json!({ "objectId": found["result"]["objectId"], "files": [file] });
        self.call("DOM.setFileInputFiles", files);
    }

    /// Gives the tab a device for passkeys, whose user always consents.
    pub(crate) fn add_authenticator(&mut self) {
        let options = json!({
            "protocol": "ctap2", "transport": "internal", "hasResidentKey": true,
            "hasUserVerification": true, "isUserVerified": true,
        });
        self.call("WebAuthn.enable", json!({}));
        self.call("WebAuthn.addVirtualAuthenticator", json!({ "options": options }));
    }

    /// Types where the focus is.
    pub(crate) fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Presses `Tab`, `Enter` or `/`.
    pub(crate) fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            "/" => (191, "/"),
            _ => panic!("no such key: {key}"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// The roles and names of the controls, as a screen reader gets them.
    pub(crate) fn controls(&mut self) -> Vec<(String, String)> {
        const ROLES: [&str; 8] = [
            "link",
            "button",
            "textbox",
            "searchbox",
            "combobox",
            "radio",
            "Date",
            "DisclosureTriangle",
        ];
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let text = |of: &Value| of["value"].as_str().unwrap_or_default().trim().to_owned();
        let nodes = tree["nodes"].as_array().unwrap().iter();
        let named = nodes.map(|node| (text(&node["role"]), text(&node["name"])));
        named.filter(|(role, _)| ROLES.contains(&role.as_str())).collect()
    }

    /// Sets the window's width.
    pub(crate) fn resize(&mut self, width: u32) {
        let size = json!({ "width": width, "height": 844, "deviceScaleFactor": 1, "mobile": true });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Saves the window's content as PNG.
    pub(crate) fn screenshot(&mut self, path: &Path) {
        let shot = self.call("Page.captureScreenshot", json!({}));
        let png = data_encoding::BASE64.decode(shot["data"].as_str().unwrap().as_bytes());
        std::fs::write(path, png.unwrap()).unwrap();
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            message["sessionId"] = session.as_str().into();
        }
        self.to.write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            let mut reply = Vec::new();
            self.from.read_until(0, &mut reply).unwrap();
            assert_eq!(reply.pop(), Some(0), "the browser has ended");
            let mut reply: Value = serde_json::from_slice(&reply).unwrap();
            if reply["id"] == self.calls {
                // An expression has no value while one page replaces another.
                let is_between = method == "Runtime.evaluate" && reply["error"]["code"] == -32_000;
                assert!(is_between || reply["error"].is_null(), "{method}: {}", reply["error"]);
                return reply["result"].take();
            }
            let is_error = match reply["method"].as_str() {
                Some("Runtime.exceptionThrown") => true,
                Some("Runtime.consoleAPICalled") => reply["params"]["type"] == "error",
                Some("Log.entryAdded") => reply["params"]["entry"]["level"] == "error",
                _ => false,
            };
            if is_error {
                self.errors.push(reply["params"].to_string());
            }
        }
    }
}

/// Steps in the console.
impl Browser {
    /// Opens a login link in a new tab.
    pub(crate) fn log_in(&mut self, link: &str) -> Tab {
        let tab = self.open_tab(link);
        self.shows(".who", "Log out");
        tab
    }

    /// Submits the open dialog, checks its outcome, and closes it.
    #[track_caller]
    pub(crate) fn confirm(&mut self, button: &str, outcome: &str) {
        self.click(button);
        self.shows("dialog > .told", outcome);
        self.click("Close");
        self.until("!document.querySelector('dialog')");
    }

    /// Opens a view anew, and waits until it has loaded.
    pub(crate) fn visit(&mut self, view: &str) {
        let once =
            "addEventListener('hashchange', () => window.has_arrived = true, { once: true })";
        let go = format!("load_module('address').then(({{ go }}) => go('#/{view}'))");
        self.value(&format!("window.has_arrived = false; {once}; void {go}"));
        self.until("window.has_arrived && !document.querySelector('.loading')");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The browser may have exited already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
