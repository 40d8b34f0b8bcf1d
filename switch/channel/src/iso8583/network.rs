//! Network management, and our responses to the host's own messages.

use super::codec::Message;
use super::profile::Profile;
use super::request::{Acquirer, EncodeError, Stamp, Wire, fill};
use super::template::Value;
use super::types::Edition;
use crate::HostTime;
use serde::Deserialize;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The fields of the host's message that our response repeats.
const ECHOED: [u8; 9] = [7, 11, 12, 13, 15, 32, 33, 37, 70];
/// The additional fields that are repeated, except for network messages.
const ECHOED_FINANCIAL: [u8; 8] = [2, 3, 4, 41, 42, 49, 56, 90];
/// The fields by which operators find the transaction that the host objects to.
const IDENTIFYING: [u8; 10] = [4, 7, 11, 37, 38, 39, 41, 42, 49, 90];

/// What a network message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Function {
    /// Tests the connection.
    Echo,
    /// Begins a session.
    SignOn,
    /// Ends a session.
    SignOff,
    /// The host begins a new business day.
    Cutover,
}

impl Function {
    pub(super) const ALL: [Self; 4] = [Self::Echo, Self::SignOn, Self::SignOff, Self::Cutover];
}

/// `[functions]`: the codes that differ from the edition's.
pub(super) type Functions = BTreeMap<Function, String>;

impl Profile {
    /// Returns the function of the host's network message, if it is a known one.
    pub fn function(&self, message: &Message<'_>) -> Option<Function> {
        let field = self.function_field();
        let Some(code) = message.field(field.unwrap_or(self.standard_function_field())) else {
            return field.is_none().then_some(Function::Echo);
        };
        let is_named =
            |it: &Function| super::unpadded(self.function_code(*it)) == super::unpadded(&code);
        Function::ALL.into_iter().find(is_named)
    }

    /// Whether a code accepts a network message.
    pub fn accepts(&self, code: &str) -> bool {
        let standard = self.codes.standard();
        code == standard.network || code == standard.approved
    }

    /// Formats the fields that identify a transaction, for logging. None holds card data.
    pub fn identify(&self, message: &Message<'_>) -> String {
        let original = (self.edition == Edition::Of1993).then_some(56);
        let numbers = IDENTIFYING.into_iter().chain(original).filter(|it| !self.is_card_data(*it));
        let show = |number| Some(format!("{number}={}", message.field(number)?.trim_end()));
        numbers.filter_map(show).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn function_field(&self) -> Option<u8> {
        let (network, standard) = (self.network.as_ref()?, self.standard_function_field());
        if network.has(standard, Value::Function) {
            Some(standard)
        } else {
            network.field_of(Value::Function)
        }
    }

    fn standard_function_field(&self) -> u8 {
        if self.edition == Edition::Of1987 { 70 } else { 24 }
    }

    fn function_code(&self, function: Function) -> &str {
        let (of_1987, of_1993) = match function {
            Function::SignOn => ("001", "801"),
            Function::SignOff => ("002", "802"),
            Function::Cutover => ("201", "821"),
            Function::Echo => ("301", "831"),
        };
        let standard = if self.edition == Edition::Of1987 { of_1987 } else { of_1993 };
        self.functions.get(&function).map_or(standard, String::as_str)
    }
}

impl Acquirer {
    /// Writes a network message.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn network(
        &self,
        function: Function,
        trace: u32,
        now: HostTime,
    ) -> Result<Wire, EncodeError> {
        let layout = self.profile.network.as_ref().ok_or(EncodeError::NoLayout)?;
        let fields = fill(&layout.0, None, |_, value| match value {
            Value::Function => Some(self.profile.function_code(function).into()),
            _ => self.stamp_value(Stamp { trace, unix_ms: now.0 }, value),
        })?;
        self.frame(None, self.types.network, &fields)
    }

    /// Responds to a network message, reversal or rejection of the host. An unknown function, such
    /// as a key change, is declined.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn acknowledge(&self, header: &[u8], request: &Message<'_>) -> Result<Wire, EncodeError> {
        let (standard, function) = (self.profile.codes.standard(), self.profile.function_field());
        let (code, more) = match request.mti / 100 % 10 {
            4 => (standard.reversed, &ECHOED_FINANCIAL[..]),
            6 => (standard.administrative, &ECHOED_FINANCIAL[..]),
            _ if self.profile.function(request).is_some() => {
                (standard.network, function.as_slice())
            }
            _ => (standard.unsupported, function.as_slice()),
        };
        // 0422 and its repeat 0423 both get 0432.
        let mti = (request.mti & !1) + 10;
        let echoed = ECHOED
            .iter()
            .chain(more)
            .filter_map(|it| Some((*it, Zeroizing::new(request.field(*it)?))));
        // Decoding tolerates more than encoding, for example a masked card number.
        let echoed =
            echoed.filter(|field| self.frame(None, mti, std::slice::from_ref(field)).is_ok());
        let fields: BTreeMap<_, _> = echoed.chain([(39, code.to_owned().into())]).collect();
        self.frame(Some(header), mti, &Vec::from_iter(fields))
    }
}
