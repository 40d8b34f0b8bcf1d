//! `payswitch admin staff`: roles, passkeys, and who is disabled.

use super::Failure;
use super::show::{Screen, amount, table};
use crate::admin::api::{
    Approval, DisableRequest, EnforceRequest, RecoverRequest, StaffList, StaffMember, StaffRequest,
    StaffRole,
};
use crate::admin::client::Client;
use clap::{Args, Subcommand};
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(super) enum StaffCommand {
    /// The staff, and the changes that wait for a second operator.
    List,
    /// Add or change a person. If this grants anything, two operators must run the same command.
    #[command(alias = "add")]
    Set(SetArgs),
    /// Reject a person's certificates, sessions and open proposals at every site.
    Disable {
        /// The name of their passkey or certificate.
        name: String,
    },
    /// Reject all names that are not listed, permanently. Two listed operators must run this.
    Enforce {
        /// All enabled operators on the list.
        #[arg(required = true, num_args = 2..)]
        operators: Vec<String>,
    },
    /// Appoint operators when too few remain. Needs a certificate for NAME.recovery.payswitch.
    Recover {
        /// The names that become enabled operators.
        #[arg(required = true)]
        operators: Vec<String>,
        /// Disable this person at the same moment; may be repeated.
        #[arg(long, value_name = "NAME")]
        disable: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub(super) struct SetArgs {
    /// A certificate and a passkey of one name are one person.
    name: String,
    /// viewer, support, finance, onboarding or operator. Replaces the refund limits too.
    #[arg(long, value_parser = role, required_unless_present_any = ["remove_key", "enable"])]
    role: Option<StaffRole>,
    /// For support: the most that may be refunded of one payment, in minor units. Repeat it for
    /// each currency.
    #[arg(long, value_parser = limit, value_name = "CURRENCY=AMOUNT", requires = "role")]
    refund_limit: Vec<(String, i64)>,
    /// The public key from the console's login page. Get it from its owner yourself.
    #[arg(long, value_name = "KEY", requires = "role")]
    add_key: Option<String>,
    /// Remove a passkey, and end its sessions.
    #[arg(long, value_name = "ID")]
    remove_key: Option<String>,
    /// Enable a disabled person.
    #[arg(long)]
    enable: bool,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: StaffCommand,
) -> Result<(), Failure> {
    match command {
        StaffCommand::List => screen.show(&client.get("/v1/staff")?, text),
        StaffCommand::Set(SetArgs { name, role, refund_limit, add_key, remove_key, enable }) => {
            let refund_limits = refund_limit.into_iter().collect();
            let request = StaffRequest { name, role, refund_limits, add_key, remove_key, enable };
            let response: Approval = client.post("/v1/staff", &request)?;
            screen.show(&response, |response| format!("{}\n", response.done))
        }
        StaffCommand::Enforce { operators } => {
            let response: Approval =
                client.post("/v1/staff/enforce", &EnforceRequest { operators })?;
            screen.show(&response, |response| format!("{}\n", response.done))
        }
        StaffCommand::Recover { operators, disable } => {
            screen.done(&client.post("/v1/staff/recover", &RecoverRequest { operators, disable })?)
        }
        StaffCommand::Disable { name } => {
            screen.done(&client.post("/v1/staff/disable", &DisableRequest { name })?)
        }
    }
}

fn role(text: &str) -> Result<StaffRole, String> {
    let role = StaffRole::ALL.into_iter().find(|role| role.name() == text);
    role.ok_or_else(|| format!("one of {}", StaffRole::ALL.map(StaffRole::name).join(", ")))
}

fn limit(text: &str) -> Result<(String, i64), &'static str> {
    text.split_once('=')
        .and_then(|(code, minor)| Some((code.to_owned(), minor.parse().ok()?)))
        .ok_or("a currency and minor units, such as CNY=50000")
}

fn text(list: &StaffList) -> String {
    let unlisted = list.unlisted.iter().map(|(name, role)| {
        [name.as_str(), role.name(), "not listed", "", ""].map(str::to_owned).to_vec()
    });
    let listed = list.people.iter().filter(|it| !list.unlisted.contains_key(&it.name));
    let rows: Vec<_> = listed.map(row).chain(unlisted).collect();
    let mut text = table(&["name", "role", "status", "refund limit", "passkeys"], &rows);
    if !list.enforced {
        text += "Any other certificate issued by the CA also has access \
             (docs/back-office/staff.md#enforce-the-list)\n";
    }
    for proposal in &list.proposals {
        text += &format!("{} has proposed a change to {}\n", proposal.operator, proposal.name);
    }
    text
}

fn row(person: &StaffMember) -> Vec<String> {
    let limits = person.refund_limits.iter();
    let limits = limits.map(|(code, minor)| format!("{} {code}", amount(*minor, code)));
    vec![
        person.name.clone(),
        person.role.map_or("-", StaffRole::name).to_owned(),
        if person.disabled { "disabled" } else { "enabled" }.to_owned(),
        Vec::from_iter(limits).join(", "),
        person.keys.join(" "),
    ]
}
