//! The files that clients import but never upload.

use std::sync::{Arc, LazyLock};

use prost_reflect::{DescriptorPool, MessageDescriptor, ReflectMessage as _};

use super::model::File;
use super::names::Names;
use super::{from_descriptor, parser, to_descriptor};

/// Each name in these files begins with one of these words.
pub(super) const ROOTS: [&str; 2] = ["google", "confluent"];

/// By the names that import them.
pub(super) static FILES: LazyLock<Vec<(String, Arc<File>)>> = LazyLock::new(|| {
    let pool = DescriptorPool::global();
    let well_known = pool.files().filter(|file| file.package_name() == "google.protobuf").map(|file| {
        let parsed = from_descriptor::file(&file.file_descriptor_proto().transcode_to_dynamic());
        (file.name().to_owned(), parsed.into())
    });
    let common =
        GOOGLE_TYPES.map(|(name, text)| (format!("google/type/{name}.proto"), proto3("google.type", text)));
    let confluent = CONFLUENT.map(|(name, package, text)| (name.to_owned(), proto3(package, text)));
    well_known.chain(common).chain(confluent).collect()
});

/// The type `FileDescriptorProto`, with Confluent's options.
pub(super) static FILE_DESCRIPTOR: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let descriptor = |pool: &DescriptorPool| {
        pool.get_message_by_name("google.protobuf.FileDescriptorProto").expect("it is a well-known type")
    };
    let (mut pool, mut names, meta) = (DescriptorPool::global(), Names::new(), proto3("confluent", META));
    let package = names.add(&meta).expect("its names are short");
    let bytes = to_descriptor::encode(&meta, &names, package, descriptor(&pool));
    pool.decode_file_descriptor_proto(&*bytes).expect("it is valid");
    descriptor(&pool)
});

fn proto3(package: &str, text: &str) -> Arc<File> {
    parser::parse(&format!("syntax = 'proto3'; package {package}; {text}")).expect("it is valid").into()
}

/// `params` is a map, but declared as the list that it is encoded as, so that its order is kept.
const META: &str = "
    import 'google/protobuf/descriptor.proto';
    message Meta {
        string doc = 1; repeated ParamsEntry params = 2; repeated string tags = 3; repeated Rule rules = 4;
        message ParamsEntry { string key = 1; string value = 2; }
    }
    message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
    extend .google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend .google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend .google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend .google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend .google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }";

/// Types are found whatever the import is called, so `confluent/types/decimal.proto` of some clients works too.
const CONFLUENT: [(&str, &str, &str); 3] = [
    ("confluent/meta.proto", "confluent", META),
    (
        "confluent/type/decimal.proto",
        "confluent.type",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "confluent/type/variant.proto",
        "confluent.type",
        "message Variant { bytes metadata = 1; bytes value = 2; }",
    ),
];

const GOOGLE_TYPES: [(&str, &str); 17] = [
    (
        "calendar_period",
        "enum CalendarPeriod {
            CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4; QUARTER = 5; HALF = 6;
            YEAR = 7;
        }",
    ),
    ("color", "message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }"),
    ("date", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "datetime",
        "message DateTime {
            int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5; int32 seconds = 6;
            int32 nanos = 7;
            oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
        }
        message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "dayofweek",
        "enum DayOfWeek {
            DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; FRIDAY = 5;
            SATURDAY = 6; SUNDAY = 7;
        }",
    ),
    ("decimal", "message Decimal { string value = 1; }"),
    ("expr", "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }"),
    ("fraction", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "interval",
        "message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }",
    ),
    ("latlng", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("localized_text", "message LocalizedText { string text = 1; string language_code = 2; }"),
    ("money", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "month",
        "enum Month {
            MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6; JULY = 7;
            AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12;
        }",
    ),
    (
        "phone_number",
        "message PhoneNumber {
            oneof kind { string e164_number = 1; ShortCode short_code = 2; }
            string extension = 3;
            message ShortCode { string region_code = 1; string number = 2; }
        }",
    ),
    (
        "postal_address",
        "message PostalAddress {
            int32 revision = 1; string region_code = 2; string language_code = 3; string postal_code = 4;
            string sorting_code = 5; string administrative_area = 6; string locality = 7; string sublocality = 8;
            repeated string address_lines = 9; repeated string recipients = 10; string organization = 11;
        }",
    ),
    ("quaternion", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
    ("timeofday", "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"),
];
