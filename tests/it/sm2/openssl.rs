//! OpenSSL as an independent check, because the adapters and the simulators use the same crates.
//!
//! A relay between `payswitch try` and a simulator verifies each request with `openssl`, and
//! replaces each response's signature by one from `openssl`.

use data_encoding::BASE64;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use tests::http::{Response, exchange};
use tests::{Deployment, Provider, assert_fails, done, wait_until};

use super::{WALLETS, passed};

const WALLETS_ID: &str = "1234567812345678";

struct Relay<'a> {
    deployment: &'a Deployment,
    provider: Provider,
    simulator: &'a str,
    /// The signer's ID in responses.
    id: &'a str,
}

impl Relay<'_> {
    /// Relays the requests of one `payswitch try`, and returns its output.
    fn run(&self, listener: &TcpListener, account: &str) -> Output {
        let mut command = self.deployment.command("payswitch", "try relayed --account");
        std::thread::scope(|scope| {
            let trial = scope.spawn(|| command.arg(account).output().unwrap());
            wait_until("try ends", || {
                while let Ok((stream, _)) = listener.accept() {
                    self.serve(&stream);
                }
                trial.is_finished()
            });
            trial.join().unwrap()
        })
    }

    fn serve(&self, mut stream: &TcpStream) {
        let (mut reader, mut head, mut body) =
            (BufReader::new(stream), String::new(), String::new());
        while reader.read_line(&mut head).unwrap() > "\r\n".len() {}
        let length = header(&head, "content-length").map_or(0, |it| it.parse().unwrap());
        reader.take(length).read_to_string(&mut body).unwrap();
        self.verify(&head, &body);
        let request = head.replacen("\r\n", "\r\nConnection: close\r\n", 1) + &body;
        let response = self.sign(exchange(self.simulator, &request).unwrap());
        stream.write_all(response.as_bytes()).unwrap();
    }

    fn verify(&self, head: &str, body: &str) {
        let mut start = head.split(' ');
        let (method, url) = (start.next().unwrap(), start.next().unwrap());
        let (key, message, signature) = if self.provider == Provider::WeChat {
            let authorization = header(head, "authorization").unwrap();
            let [at, nonce, signature] = ["timestamp", "nonce_str", "signature"].map(|name| {
                let (_, rest) = authorization.split_once(&format!("{name}=\"")).unwrap();
                rest.split('"').next().unwrap().to_owned()
            });
            let message = format!("{method}\n{url}\n{at}\n{nonce}\n{body}\n");
            ("channels/apiclient_key.pem", message, signature)
        } else {
            let pairs = url.split(['?', '&']).chain(body.split('&'));
            let pairs = pairs.filter_map(|it| it.split_once('='));
            let mut form = BTreeMap::from_iter(pairs.map(|(name, it)| (name, decode(it))));
            let signature = form.remove("sign").unwrap();
            let fields = Vec::from_iter(form.iter().map(|(name, it)| format!("{name}={it}")));
            ("channels/app_key.pem", fields.join("&"), signature)
        };
        let der = BASE64.decode(signature.as_bytes()).unwrap();
        std::fs::write(self.deployment.file("signature"), der).unwrap();
        self.openssl(&["-prverify", key, "-signature", "signature"], WALLETS_ID, &message);
    }

    /// Returns the response's text, with another signature.
    fn sign(&self, Response { head, body, .. }: Response) -> String {
        let (key, message, old) = if self.provider == Provider::WeChat {
            let [serial, at, nonce, old] = ["serial", "timestamp", "nonce", "signature"]
                .map(|name| header(&head, &format!("wechatpay-{name}")).unwrap());
            let name = if serial.starts_with("PUB_KEY_ID_") { "public" } else { "platform-1" };
            (format!("wechatpay/{name}.key"), format!("{at}\n{nonce}\n{body}\n"), old)
        } else {
            let (member, old) = body.split_once(':').unwrap().1.rsplit_once(",\"sign\":").unwrap();
            ("alipay/platform.key".to_owned(), member.to_owned(), old.trim_matches(['"', '}']))
        };
        let new = BASE64.encode(&self.openssl(&["-sign", &key], self.id, &message));
        let signed = body.replace(old, &new);
        let [before, after] = [&body, &signed].map(|it| format!("content-length: {}", it.len()));
        format!("{}\r\n\r\n{signed}", head.replace(old, &new).replace(&before, &after))
    }

    /// Runs `openssl dgst`, which must succeed.
    fn openssl(&self, action: &[&str], id: &str, message: &str) -> Vec<u8> {
        self.deployment.write("message", message);
        let mut command = Command::new("openssl");
        command.args(["dgst", "-sm3", "-sigopt", &format!("distid:{id}")]).args(action);
        let output = command.arg("message").current_dir(self.deployment.file("")).output().unwrap();
        done(&output);
        output.stdout
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers.find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1)
}

/// Decodes a value of a form.
fn decode(encoded: &str) -> String {
    let text = encoded.replace('+', " ");
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for (digits, rest) in parts.map(|part| part.split_at(2)) {
        bytes.push(u8::from_str_radix(digits, 16).unwrap());
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).unwrap()
}

#[test]
#[ignore = "needs openssl: .ci/run tests"]
fn openssl_verifies_requests_and_signs_responses() {
    for provider in WALLETS {
        let deployment = &Deployment::init(1);
        deployment.init_wallet_with(provider, &["--sm2"]);
        deployment.settings(&format!("{}.toml", provider.kind())).unset("cert").unset("key");
        let wallet = deployment.start_wallet(provider, "");
        let (address, account) = (deployment.local(45), wallet.account(0));
        let listener = TcpListener::bind(&address).unwrap();
        listener.set_nonblocking(true).unwrap();
        deployment
            .add_channel("relayed", provider.kind(), "code", &format!("http://{address}"))
            .set("keys", format!("channels/{}.toml", provider.files()));
        deployment.route(["MICROPAY"], [2]);
        deployment.receive_callbacks();

        let simulator = wallet.url.trim_start_matches("https://");
        let run = |id| Relay { deployment, provider, simulator, id }.run(&listener, &account);
        let printed = done(&run(WALLETS_ID));
        assert!(passed(&printed, "credentials") && passed(&printed, "query"), "{printed}");
        assert_fails(&run("another"), 1, "check the provider's public key");
    }
}
