//! Reads Avro decimals as the text that decimal types parse. `apache-avro` gives only their bytes, without the scale. So it gets a record
//! and a schema in which each decimal is a string.

use std::collections::HashSet;

use apache_avro::schema::{Name, UnionSchema};
use apache_avro::{AvroResult, Schema as Mapping};
use serde_json::json;

use super::{UNION_OF_RECORDS, decimal_of};

/// What `rust_decimal` can hold.
const MANTISSA_MAX: u128 = (1 << 96) - 1;
const SCALE_MAX: usize = 28;

/// The schema with a string in place of each decimal; `None` if it has no decimals.
pub(super) fn with_strings(mapping: &Mapping) -> AvroResult<Option<Mapping>> {
    let (mut mapping, mut replacer) = (mapping.clone(), Replacer::default());
    replacer.replace(&mut mapping)?;
    Ok((replacer.count > 0).then_some(mapping))
}

#[derive(Default)]
struct Replacer {
    /// Of the decimals that are `fixed`. A type is defined before it is referred to.
    names: HashSet<Name>,
    count: usize,
}

impl Replacer {
    /// Returns whether `mapping` itself was a decimal.
    fn replace(&mut self, mapping: &mut Mapping) -> AvroResult<bool> {
        if decimal_of(mapping).is_some()
            || matches!(mapping, Mapping::Ref { name } if self.names.contains(name))
        {
            self.names.extend(mapping.name().cloned());
            self.count += 1;
            *mapping = Mapping::String;
            return Ok(true);
        }
        match mapping {
            Mapping::Array(array) => self.replace(&mut array.items).map(drop),
            Mapping::Map(map) => self.replace(&mut map.types).map(drop),
            Mapping::Record(record) => {
                record.fields.iter_mut().try_for_each(|it| self.replace(&mut it.schema).map(drop))
            }
            Mapping::Union(union) => self.union(union).map(|replaced| *union = replaced),
            _ => Ok(()),
        }
        .map(|()| false)
    }

    fn union(&mut self, union: &UnionSchema) -> AvroResult<UnionSchema> {
        let (mut branches, mut decimals) = (union.variants().to_vec(), Vec::new());
        for (index, branch) in branches.iter_mut().enumerate() {
            if self.replace(branch)? {
                decimals.push((index, self.count));
            }
        }
        UnionSchema::new(branches.clone()).or_else(|_| {
            // A union cannot have two strings. An enum's variant reads such a record as its only field.
            for (index, number) in decimals {
                let (name, fields) =
                    (format!("ottla.Decimal{number}"), json!([{"name": "text", "type": "string"}]));
                branches[index] = Mapping::parse(
                    json!({"type": "record", "name": name, "fields": fields, UNION_OF_RECORDS: true}),
                )?;
            }
            UnionSchema::new(branches)
        })
    }
}

/// Rewrites a number such as `-12.50` so that a decimal type either holds it exactly or refuses it.
///
/// `rust_decimal` silently rounds a fraction that is too long, but refuses an integer that is. So what it cannot hold even without its last
/// zeros becomes an integer that is too long, with an exponent. Types without a limit, such as `BigDecimal`, read that as the same number.
pub(super) fn exact_or_refused(number: String) -> String {
    let Some((whole, mut fraction)) = number.split_once('.') else { return number };
    let (sign, whole) = whole.split_at(usize::from(whole.starts_with('-')));
    let fits = |fraction: &str| {
        let mut digits = whole.bytes().chain(fraction.bytes()).map(|digit| u128::from(digit - b'0'));
        fraction.len() <= SCALE_MAX
            && digits
                .try_fold(0, |sum, digit| Some(sum * 10 + digit).filter(|sum| *sum <= MANTISSA_MAX))
                .is_some()
    };
    if fits(fraction) {
        return number;
    }
    while let Some(shorter) = fraction.strip_suffix('0') {
        fraction = shorter;
        if fits(fraction) {
            return format!("{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." });
        }
    }
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches('0');
    let zeros = "0".repeat((SCALE_MAX + 2).saturating_sub(digits.len()));
    format!("{sign}{digits}{zeros}e-{}", fraction.len() + zeros.len())
}
