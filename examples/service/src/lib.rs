//! Keeps the balance of each account, and counts each payment exactly once.

use ottla_client_sdk::typed::Json;
use ottla_client_sdk::{ConsumerRecord, HandlerError, Output, Record, State};
use serde::{Deserialize, Serialize};

/// A value of the topic `payments`. Its key is the account.
#[derive(Debug, Deserialize, Serialize)]
pub struct Payment {
    pub cents: i64,
}

/// The state of an account, and a value of the topic `balances`.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Balance {
    pub cents: i64,
    pub payments: u64,
}

/// The processor's handler. If it fails, or its transaction does, neither the state nor the output changes.
pub async fn book(
    record: &ConsumerRecord,
    state: &mut State,
    output: &mut Output,
) -> Result<(), HandlerError> {
    let payment = Json::decode_value::<Payment>(record).map_err(HandlerError::from_decoding)?;
    let (Some(account), Some(payment)) = (record.key(), payment) else {
        return Err(HandlerError::permanent("a payment needs a key and a value"));
    };
    let before: Balance = match state.get(account) {
        Some(stored) => serde_json::from_slice(stored).map_err(HandlerError::fatal)?,
        None => Balance::default(),
    };
    let cents = before
        .cents
        .checked_add(payment.cents)
        .ok_or_else(|| HandlerError::permanent("the balance would overflow"))?;
    let after = Json::encode(&Balance { cents, payments: before.payments + 1 })?;
    state.put(account, &after);
    output.send(Record::to("balances").key(account).value(&after));
    Ok(())
}
