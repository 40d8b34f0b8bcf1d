//! What the person at the terminal can have the sandbox do.

use super::shops::{self, FIRST};
use super::{IN_DOUBT, SITES, Sandbox, WALLETS, payer};
use crate::drill::operators::{MANUAL, doubts};
use loadgen_common::Failure;
use loadgen_simulators::services::WalletKind;
use loadgen_simulators::web::bill::yuan;
use loadgen_simulators::web::time;
use std::ops::ControlFlow;

const HELP: &str = "  \
  login               new links to the console
  link                a new payment link, and the phone that pays it
  pay URL             pay a payment link without a browser
  status              the state of the sites, and the shops' sales
  bill                what the last payers see in their wallets
  doubt               leave a payment for two operators to decide
  kill 2              kill -9 of a site; `start 2` brings it back
  away wechat         a wallet fails, also OTHERS; `back wechat` restores it
  reconcile [wrong]   reconcile the wallets' bills; wrong: with injected faults
  help                this list
  quit                or Ctrl-C: audit everything, and exit";
/// The faults of a bill that is asked to be wrong.
const WRONG: &str = "--bill-fault=missing,amount,extra";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order<'a> {
    Login,
    Link,
    Pay(&'a str),
    Status,
    Kill(u8),
    Start(u8),
    /// With its place in [`WALLETS`].
    Away(usize),
    Back(usize),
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

impl<'a> Order<'a> {
    fn parse(line: &'a str) -> Result<Self, String> {
        let site = |words: &[&str]| {
            let number = if let [number] = words { number.parse().ok() } else { None };
            number.filter(|site| (1..=SITES).contains(site)).ok_or("Which site: 1, 2 or 3?")
        };
        let wallet = |words: &[&str]| {
            let name = words.concat();
            let at = WALLETS.iter().position(|it| name == it.short_name || name == it.kind.name);
            at.ok_or_else(|| format!("Which wallet: {}?", one_of(WALLETS)))
        };
        let lowercase = line.to_lowercase();
        Ok(match lowercase.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["login"] => Self::Login,
            ["link"] => Self::Link,
            ["pay", ..] => Self::Pay(line.split_whitespace().nth(1).ok_or("Which link?")?),
            ["status"] => Self::Status,
            ["kill", rest @ ..] => Self::Kill(site(rest)?),
            ["start", rest @ ..] => Self::Start(site(rest)?),
            ["away", rest @ ..] => Self::Away(wallet(rest)?),
            ["back", rest @ ..] => Self::Back(wallet(rest)?),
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
    /// Carries out a typed line. A command that fails says why, and the sandbox goes on.
    pub(super) async fn obey(&self, line: &str) -> ControlFlow<()> {
        let done = match Order::parse(line) {
            _ if line.trim().is_empty() => Ok(()),
            Ok(Order::Quit) => return ControlFlow::Break(()),
            Ok(order) => self.carry_out(order).await,
            Err(question) => Err(Failure::usage(question)),
        };
        if let Err(failure) = done {
            println!("{}", failure.message);
        }
        ControlFlow::Continue(())
    }

    async fn carry_out(&self, order: Order<'_>) -> Result<(), Failure> {
        match order {
            Order::Login => self.login().await?,
            Order::Link => self.checkout.print(&self.shops).await,
            Order::Pay(url) => payer::pay_link(&self.stage.deployment, url).await?,
            Order::Status => self.status().await,
            Order::Kill(site) => self.kill(site).await?,
            Order::Start(site) if self.stage.runs(site).is_ok() => {
                println!("Site {site} is already running.");
            }
            Order::Start(site) => {
                self.bring_back(site).await?;
                println!("Site {site} has started and is catching up.");
            }
            Order::Away(at) => {
                let WalletKind { kind, title: name, .. } = WALLETS[at];
                self.replan(kind, Some("--down=all:refuse")).await?;
                let other = if at == 0 { " QR orders go to Alipay." } else { "" };
                println!("{name} refuses all connections, so its barcode payments fail.{other}");
            }
            Order::Back(at) => {
                self.replan(WALLETS[at].kind, None).await?;
                println!("{} works again. The sites notice within seconds.", WALLETS[at].title);
            }
            Order::Doubt => self.doubt().await?,
            Order::Bill => self.bill().await,
            Order::Reconcile { is_wrong } => self.reconcile(is_wrong).await?,
            Order::Help => println!("{}", help()),
            Order::Quit => {}
        }
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = u8> {
        self.stage.deployment.sites().filter(|site| self.stage.runs(*site).is_ok())
    }

    fn a_site(&self) -> Result<u8, Failure> {
        self.running()
            .next()
            .ok_or_else(|| Failure::usage("No site is running. `start 1` starts one."))
    }

    pub(super) async fn login(&self) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.a_site()?);
        println!("Open the console. A link works once, within two minutes:");
        for (title, name) in [("first operator ", "admin"), ("second operator", "admin-2")] {
            let file = |ending| deployment.file(&format!("certs/{name}.{ending}"));
            let [cert, key] = ["pem", "key"].map(|ending| file(ending).display().to_string());
            let answer = deployment.ask(site, &["console", "--cert", &cert, "--key", &key]).await?;
            let link = answer.lines().find(|line| line.starts_with("http"));
            println!("  {title}  {}", link.unwrap_or(answer.trim()));
        }
        Ok(())
    }

    async fn status(&self) {
        let deployment = &self.stage.deployment;
        let leaders = deployment.leaders().await;
        for site in deployment.sites() {
            let led = leaders.iter().filter(|leader| **leader == site).count();
            match self.stage.runs(site) {
                Ok(()) => println!("site {site}    leads {led} of {} shards", leaders.len()),
                Err(_) => println!("site {site}    is down"),
            }
        }
        self.print_sales();
        let file = deployment.site_file(self.a_site().unwrap_or(1));
        let (payswitch, file) = (deployment.payswitch.display(), file.display());
        println!("more      {payswitch} admin --config {file} status");
    }

    pub(super) fn print_sales(&self) {
        let shops::Tally { paid, unpaid, refunds, requests, failed } = self.shops.tally.get();
        println!(
            "shops     {paid} sales paid, {unpaid} not; {refunds} refunds; {} webhooks; \
             {failed} of {requests} requests failed",
            self.webhook.taken()
        );
    }

    async fn kill(&self, site: u8) -> Result<(), Failure> {
        if self.stage.runs(site).is_err() {
            return Err(Failure::usage(format_args!("Site {site} is not running.")));
        }
        let had_console = self.a_site() == Ok(site);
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
    pub(super) async fn bring_back(&self, site: u8) -> Result<(), Failure> {
        // Fails unless it has ended by itself, or by another hand.
        drop(self.stage.end_of(site).await);
        self.stage.start_only(site)?;
        self.stage.deployment.answers(site, self.running().count() > 1).await
    }

    async fn doubt(&self) -> Result<(), Failure> {
        let number = self.shops.pay_into_doubt().await;
        let number =
            number.ok_or_else(|| Failure::usage("The sites cannot accept payments now."))?;
        println!(
            "A bank has charged {} CNY for {FIRST} {number}, but will never confirm it.\n\
             In a few seconds the payment appears in the console, under \"To decide\". Both \
             operators must confirm that the money moved.",
            yuan(IN_DOUBT)
        );
        Ok(())
    }

    /// Says the truth about the payments in doubt that nobody has decided.
    pub(super) async fn decide_what_is_left(&self) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.a_site()?);
        deployment.answers(site, true).await?;
        for doubt in doubts(deployment, site).await? {
            if doubt.state == MANUAL && doubt.amount == IN_DOUBT && doubt.out_refund_no.is_none() {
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
        println!("The console's search finds a payment by either number.");
    }

    /// Reconciles the account at each wallet: the day of the sample sales, or else today.
    async fn reconcile(&self, is_wrong: bool) -> Result<(), Failure> {
        let (deployment, site) = (&self.stage.deployment, self.a_site()?);
        let at_s = self.saved.samples_s.unwrap_or_else(shops::now_s);
        for &&WalletKind { kind, .. } in WALLETS {
            let day = &time::plain(at_s.unsigned_abs() * 1_000 + kind.cut_off_ms)[..10];
            let accounts = deployment.accounts(kind)?;
            let account = accounts.first().map(|(_, account)| account.as_str());
            let words =
                ["--service", kind.name, "--account", account.unwrap_or_default(), "--day", day];
            self.replan(kind, is_wrong.then_some(WRONG)).await?;
            println!("$ payswitch reconcile {}", words.join(" "));
            let printed = deployment.reconcile(site, &words).await;
            self.replan(kind, None).await?;
            println!("{}", printed?.trim_end());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_in_any_case_and_a_wrong_one_gets_a_question() {
        assert_eq!(Order::parse("  Kill 2\r\n"), Ok(Order::Kill(2)));
        assert_eq!(Order::parse("away WeChat Pay"), Ok(Order::Away(0)));
        assert_eq!(Order::parse("Pay /c/aB"), Ok(Order::Pay("/c/aB")));
        for line in ["kill", "kill 0", "start 4", "kill 1 2"] {
            assert_eq!(Order::parse(line), Err("Which site: 1, 2 or 3?".into()), "{line}");
        }
        let question = Order::parse("back paypal").unwrap_err();
        assert!(
            question.starts_with("Which wallet: wechat, alipay") && Order::parse("茶").is_err()
        );
    }
}
