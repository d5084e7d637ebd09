//! Names of tables and columns.

use super::Fixed;

/// AWS Glue allows 255 bytes, which must include a suffix.
const COLUMN_NAME_BYTES_MAX: usize = 240;
/// The partition field and Iceberg's metadata columns. Engines reject data columns with these names.
const RESERVED: [&str; 8] = [
    "kafka_timestamp_day",
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];

/// Converts a name to lower case with underscores: `orderId` and `order-id` both become `order_id`.
pub fn sql_name(name: &str) -> String {
    let mut converted = String::with_capacity(name.len());
    let mut previous = '_';
    for character in name.chars() {
        if character.is_uppercase() && previous.is_lowercase() {
            converted.push('_');
        }
        if character.is_alphanumeric() {
            converted.extend(character.to_lowercase());
        } else {
            converted.push('_');
        }
        previous = character;
    }
    if converted.is_empty() { "_".to_owned() } else { converted }
}

/// The possible column names of a field, in order of preference: `total`, `total_2`, `total_3` and so on.
pub(super) fn candidates(field: &str, is_top_level: bool) -> impl Iterator<Item = String> {
    let mut name = sql_name(field);
    name.truncate(name.floor_char_boundary(COLUMN_NAME_BYTES_MAX));
    let is_reserved =
        |name: &str| RESERVED.contains(&name) || Fixed::ALL.iter().any(|fixed| fixed.name() == name);
    (1..u32::MAX)
        .map(move |number| if number == 1 { name.clone() } else { format!("{name}_{number}") })
        .filter(move |name| !(is_top_level && is_reserved(name)))
}
