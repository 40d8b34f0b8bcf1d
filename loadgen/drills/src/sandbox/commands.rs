//! The commands that the user can type into the sandbox's terminal.

use super::shops::{self, FIRST_SHOP};
use super::{IN_DOUBT_AMOUNT, SITES, Sandbox, WALLETS, hong_kong, payer, setup};
use crate::drill::operators::{MANUAL, list_in_doubt};
use loadgen_common::{Failure, config};
use loadgen_simulators::providers::WalletKind;
use loadgen_simulators::web::bill::yuan;
use loadgen_simulators::web::time;
use std::ops::ControlFlow;

const HELP: &str = "  \
  login               new links to the console
  link                a new payment link, and the phone that pays it
  portal              links to the merchant portal
  keys                a WeChat Pay account whose keys you can enter in the console
  pay URL             pay a payment link without a browser
  status              the state of the sites, and the shops' sales
  bill                what the last payers see in their wallets
  doubt               leave a payment for two operators to decide
  kill 2              kill -9 of a site; `start 2` brings it back
  away wechat         a wallet fails, also OTHERS; `back wechat` restores it
  reconcile [wrong]   reconcile the wallets' bills; wrong: with injected faults
  help                this list
  quit                or Ctrl-C: audit everything, and exit";
/// The faults that `reconcile wrong` injects into a bill.
const BILL_FAULTS: &str = "--bill-fault=missing,amount,extra";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command<'a> {
    Login,
    PaymentLink,
    Portal,
    Keys,
    Pay(&'a str),
    Status,
    Kill(u8),
    Start(u8),
    /// Starts an outage of the wallet with this index in [`WALLETS`].
    WalletDown(usize),
    WalletUp(usize),
    Doubt,
    Bill,
    Reconcile {
        is_wrong: bool,
    },
    Help,
    Quit,
}

pub(super) fn help() -> String {
    HELP.replace("OTHERS", &one_of(&WALLETS[1..]))
}

/// The wallets' short names, as "a, b or c".
fn one_of(wallets: &[&WalletKind]) -> String {
    let mut names = Vec::from_iter(wallets.iter().map(|wallet| wallet.short_name));
    let last = names.pop().unwrap_or_default();
    format!("{} or {last}", names.join(", "))
}

impl<'a> Command<'a> {
    fn parse(line: &'a str) -> Result<Self, String> {
        let site = |args: &[&str]| {
            let id = if let [id] = args { id.parse().ok() } else { None };
            id.filter(|site| (1..=SITES).contains(site)).ok_or("Which site: 1, 2 or 3?")
        };
        let wallet = |args: &[&str]| {
            let name = args.concat();
            let at = WALLETS.iter().position(|it| name == it.short_name || name == it.kind.name);
            at.ok_or_else(|| format!("Which wallet: {}?", one_of(WALLETS)))
        };
        let lowercase = line.to_lowercase();
        Ok(match lowercase.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["login"] => Self::Login,
            ["link"] => Self::PaymentLink,
            ["portal"] => Self::Portal,
            ["keys"] => Self::Keys,
            ["pay", ..] => Self::Pay(line.split_whitespace().nth(1).ok_or("Which link?")?),
            ["status"] => Self::Status,
            ["kill", rest @ ..] => Self::Kill(site(rest)?),
            ["start", rest @ ..] => Self::Start(site(rest)?),
            ["away", rest @ ..] => Self::WalletDown(wallet(rest)?),
            ["back", rest @ ..] => Self::WalletUp(wallet(rest)?),
            ["doubt"] => Self::Doubt,
            ["bill"] => Self::Bill,
            ["reconcile"] => Self::Reconcile { is_wrong: false },
            ["reconcile", "wrong"] => Self::Reconcile { is_wrong: true },
            ["help" | "?"] => Self::Help,
            ["quit" | "exit"] => Self::Quit,
            _ => return Err("Unknown command. Type `help` for a list.".to_owned()),
        })
    }
}

impl Sandbox {
    /// Runs a typed line. If the command fails, this prints why, and the sandbox continues.
    pub(super) async fn handle_line(&self, line: &str) -> ControlFlow<()> {
        let done = match Command::parse(line) {
            _ if line.trim().is_empty() => Ok(()),
            Ok(Command::Quit) => return ControlFlow::Break(()),
            Ok(command) => self.execute(command).await,
            Err(hint) => Err(Failure::usage(hint)),
        };
        if let Err(failure) = done {
            println!("{}", failure.message);
        }
        ControlFlow::Continue(())
    }

    async fn execute(&self, command: Command<'_>) -> Result<(), Failure> {
        match command {
            Command::Login => self.login().await?,
            Command::PaymentLink => self.checkout.print(&self.shops).await,
            Command::Portal => self.portal.print(),
            Command::Keys => self.print_spare_keys()?,
            Command::Pay(url) => payer::pay_link(&self.stage.deployment, url).await?,
            Command::Status => self.status().await,
            Command::Kill(site) => self.kill(site).await?,
            Command::Start(site) if self.stage.check_running(site).is_ok() => {
                println!("Site {site} is already running.");
            }
            Command::Start(site) => {
                self.restart(site).await?;
                println!("Site {site} has started and is catching up.");
            }
            Command::WalletDown(at) => {
                let WalletKind { kind, title: name, .. } = WALLETS[at];
                self.set_fault(kind, Some("--down=all:refuse")).await?;
                let other = if at == 0 { " QR orders go to Alipay." } else { "" };
                println!("{name} refuses all connections, so its barcode payments fail.{other}");
            }
            Command::WalletUp(at) => {
                self.set_fault(WALLETS[at].kind, None).await?;
                println!("{} works again. The sites notice within seconds.", WALLETS[at].title);
            }
            Command::Doubt => self.create_in_doubt().await?,
            Command::Bill => self.bill().await,
            Command::Reconcile { is_wrong } => self.reconcile(is_wrong).await?,
            Command::Help => println!("{}", help()),
            Command::Quit => {}
        }
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = u8> {
        self.stage.deployment.sites().filter(|site| self.stage.check_running(*site).is_ok())
    }

    fn running_site(&self) -> Result<u8, Failure> {
        self.running()
            .next()
            .ok_or_else(|| Failure::usage("No site is running. `start 1` starts one."))
    }

    pub(super) async fn login(&self) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.running_site()?);
        println!("Open the console. A link works once, within two minutes:");
        for (title, name) in [("first operator ", "admin"), ("second operator", "admin-2")] {
            let file = |ending| deployment.file(&format!("certs/{name}.{ending}"));
            let [cert, key] = ["pem", "key"].map(|ending| file(ending).display().to_string());
            let output =
                deployment.admin_output(site, &["console", "--cert", &cert, "--key", &key]).await?;
            let link = output.lines().find(|line| line.starts_with("http"));
            println!("  {title}  {}", link.unwrap_or(output.trim()));
        }
        Ok(())
    }

    fn print_spare_keys(&self) -> Result<(), Failure> {
        let deployment = &self.stage.deployment;
        let file = |name| deployment.file(&format!("channels/{name}")).display().to_string();
        let text = |name| deployment.read(&format!("channels/{name}"));
        println!("Give a merchant this WeChat Pay account, with its keys in certificate mode:");
        for (name, value) in [
            ("account", setup::spare_account(deployment)?),
            ("certificate", file("partner_cert.pem")),
            ("private key", file("partner_key.pem")),
            ("API v3 key", text("partner_apiv3.key")?),
            ("API v2 key", text("partner_apiv2.key")?),
        ] {
            println!("  {name:<12} {value}");
        }
        let keys: toml::Table = config::read(&deployment.file("channels/wechat.toml"))?;
        let appid = keys["appid"].as_str().unwrap_or_default();
        println!("  AppSecret    {}, optional, of the appid {appid}", text("wechat_app.secret")?);
        Ok(())
    }

    async fn status(&self) {
        let deployment = &self.stage.deployment;
        let leaders = deployment.leaders().await;
        for site in deployment.sites() {
            let led = leaders.iter().filter(|leader| **leader == site).count();
            match self.stage.check_running(site) {
                Ok(()) => println!("site {site}    leads {led} of {} shards", leaders.len()),
                Err(_) => println!("site {site}    is down"),
            }
        }
        self.print_sales();
        let file = deployment.site_file(self.running_site().unwrap_or(1));
        let (payswitch, file) = (deployment.payswitch.display(), file.display());
        println!("more      {payswitch} admin --config {file} status");
    }

    pub(super) fn print_sales(&self) {
        let shops::Tally { paid, unpaid, refunds, requests, failed } = self.shops.tally.get();
        println!(
            "shops     {paid} sales paid, {unpaid} not; {refunds} refunds; {} webhooks; \
             {failed} of {requests} requests failed",
            self.webhook.received()
        );
    }

    async fn kill(&self, site: u8) -> Result<(), Failure> {
        if self.stage.check_running(site).is_err() {
            return Err(Failure::usage(format_args!("Site {site} is not running.")));
        }
        let had_console = self.running_site() == Ok(site);
        self.stage.kill(site).await?;
        let effect = match self.running().count() {
            2.. => "Its shards fail over to the other two",
            _ => "Payments need two sites, so they fail now",
        };
        println!("Site {site} is killed. {effect}. `start {site}` brings it back.");
        if had_console {
            println!("It served the console: `login` gives links to another site.");
        }
        Ok(())
    }

    /// Starts a site. It can be ready only if another one runs.
    pub(super) async fn restart(&self, site: u8) -> Result<(), Failure> {
        // Reap the process if it crashed or was killed externally. Otherwise this fails harmlessly.
        drop(self.stage.wait_for_exit(site).await);
        self.stage.spawn(site)?;
        self.stage.deployment.wait_responsive(site, self.running().count() > 1).await
    }

    async fn create_in_doubt(&self) -> Result<(), Failure> {
        let order_id = self.shops.pay_into_doubt().await;
        let order_id =
            order_id.ok_or_else(|| Failure::usage("The sites cannot accept payments now."))?;
        println!(
            "A bank has charged {} CNY for {FIRST_SHOP} {order_id}, but will never confirm it.\n\
             In a few seconds the payment appears in the console, under \"To decide\". Both \
             operators must confirm that the money moved.",
            yuan(IN_DOUBT_AMOUNT)
        );
        Ok(())
    }

    /// Decides the payments from `doubt` that are still undecided: their money did move.
    pub(super) async fn decide_remaining(&self) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.running_site()?);
        deployment.wait_responsive(site, true).await?;
        for doubt in list_in_doubt(deployment, site).await? {
            if doubt.state == MANUAL
                && doubt.amount == IN_DOUBT_AMOUNT
                && doubt.out_refund_no.is_none()
            {
                doubt.decide(deployment, site, &["--moved"]).await?;
                println!("Both operators decided {}: the money moved.", doubt.out_trade_no);
            }
        }
        Ok(())
    }

    async fn bill(&self) {
        for &&WalletKind { kind, title: name, .. } in WALLETS {
            match self.stage.deployment.spent(kind).await.map(|all| all.into_iter().next()) {
                Ok(Some(spent)) => println!(
                    "{name}: paid {} CNY at {}, Beijing time\n  transaction number     {}\n  \
                     merchant order number  {}",
                    spent.amount, spent.paid, spent.number_at_wallet, spent.merchant_number
                ),
                Ok(None) => println!("{name}: nobody has paid yet"),
                Err(failure) => println!("{name}: {}", failure.message),
            }
        }
        println!("The console finds a payment by either number, as does that shop's portal.");
    }

    /// Reconciles the account at each wallet: the day of the sample sales, or else today.
    async fn reconcile(&self, is_wrong: bool) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.running_site()?);
        let at_s = self.saved.samples_s.unwrap_or_else(shops::now_s);
        for &&WalletKind { kind, .. } in WALLETS {
            let day = &time::plain(at_s.unsigned_abs() * 1_000 + kind.cut_off_ms)[..10];
            let accounts = deployment.accounts(kind)?;
            let account = accounts.first().map(|(_, account)| account.as_str());
            let args =
                ["--service", kind.name, "--account", account.unwrap_or_default(), "--day", day];
            self.set_fault(kind, is_wrong.then_some(BILL_FAULTS)).await?;
            println!("$ payswitch reconcile {}", args.join(" "));
            let printed = deployment.reconcile(site, &args).await;
            self.set_fault(kind, None).await?;
            println!("{}", printed?.trim_end());
        }
        let args = hong_kong::write_bill(deployment, at_s.unsigned_abs() * 1_000)?;
        println!("$ payswitch reconcile {}", args.join(" "));
        let printed = deployment.reconcile(site, &args.each_ref().map(String::as_str)).await?;
        println!("{}", printed.trim_end());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_ignore_case_and_invalid_ones_get_a_hint() {
        assert_eq!(Command::parse("  Kill 2\r\n"), Ok(Command::Kill(2)));
        assert_eq!(Command::parse("away WeChat Pay"), Ok(Command::WalletDown(0)));
        assert_eq!(Command::parse("Pay /c/aB"), Ok(Command::Pay("/c/aB")));
        for line in ["kill", "kill 0", "start 4", "kill 1 2"] {
            assert_eq!(Command::parse(line), Err("Which site: 1, 2 or 3?".into()), "{line}");
        }
        let hint = Command::parse("back paypal").unwrap_err();
        assert!(hint.starts_with("Which wallet: wechat, alipay") && Command::parse("茶").is_err());
    }
}
