use serde_json::json;

use super::*;

#[test]
fn ordinary_patterns_decide_on_long_strings() {
    let words = "ab cd ".repeat(2000);
    for (pattern, good, bad) in [
        ("^((?!--).)*$", "a".repeat(120_000), format!("{words}--")),
        (r"^(?:(?!<script)[\s\S])*$", words.clone(), format!("{words}<script")),
        (r"\bend\b", format!("{words}end"), words.clone()),
        (r"^(?=.*\d)(?!.*\s$).{8,}$", format!("{words}1"), words.clone()),
        (r"^(?!\s).*(?<!\s)$", format!("{words}a"), words.clone()),
        (r"^(?!.*(.)\1).*$", words.clone(), format!("{words}aa")),
        (r"^[\p{L}\p{M}\p{N}\p{P}\p{Zs}]{1,255}$", "ü".repeat(255), "ü".repeat(256)),
        (r"[\p{L}\p{M}\p{N}\p{P}]{2,255}", "+üü".to_owned(), "+ü".repeat(100)),
        (r"^(?:\p{L}|\p{N}|\p{Zs}){1,2000}$", "ü 1".to_owned(), "+".to_owned()),
        (r"^[\s\S]{0,65535}$", "a".repeat(65_535), "a".repeat(65_536)),
        (r"^\p{L}{1,64}( \p{L}{1,64})*$", format!("{words}a"), words.clone()),
    ] {
        let schema = schema(&json!({"pattern": pattern}));
        assert_eq!(validate(&schema, &json!(good)), Ok(()), "{pattern}");
        let error = validate(&schema, &json!(bad)).unwrap_err().to_string();
        assert!(error.contains("does not match"), "{pattern}: {error}");
    }
}

#[test]
fn flags_and_properties_apply_to_all_of_unicode_and_to_several_lines() {
    for (pattern, good, bad) in [
        ("(?s)^a.b$", "a\nb", "a\n\nb"),
        ("^a.b$", "a b", "a\nb"),
        ("(?m)^b$", "a\nb\nc", "ab"),
        (r"(?m)\Ab\z", "b", "a\nb"),
        ("(?i)^grün$", "GRÜN", "GRUN"),
        (r"\bn", "ü n", "ün"),
        (r"^\p{Script=Greek}\p{IsEmoji}\p{javaLowerCase}$", "α😀ü", "α😀Ü"),
    ] {
        let schema = schema(&json!({"pattern": pattern}));
        assert_eq!(validate(&schema, &json!(good)), Ok(()), "{pattern}");
        let error = validate(&schema, &json!(bad)).unwrap_err().to_string();
        assert!(error.contains("does not match"), "{pattern}: {error}");
    }
}

#[test]
fn a_pattern_that_cannot_be_evaluated_is_refused_unless_it_is_stored() {
    for pattern in [r"\p{javaMirrored}", r"\p{Nothing}", r"(a)\2"] {
        let stored = Schema::parse(&json!({"pattern": pattern}).to_string(), &[]).unwrap();
        assert!(stored.check_new().unwrap_err().to_string().contains(pattern));
        assert!(stored.validate(b"1").is_ok() && stored.validate(b"\"a\"").is_err());
    }
}
