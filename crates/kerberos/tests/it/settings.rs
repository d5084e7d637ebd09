use std::time::Duration;

use ottla_kerberos::testing::{SERVICE, keytab};
use ottla_kerberos::{Include, Keytab, Krb5Conf, Principal, Rules};

fn versions(file: &[u8], principal: &str) -> Result<Vec<u32>, String> {
    Keytab::parse(file, &Principal::parse(principal)).map(|keytab| keytab.versions())
}

#[test]
fn a_keytab_may_have_holes_long_versions_and_padding() {
    let mut long = keytab(&[44])[2..].to_vec();
    long[3] += 4;
    long.extend(300_u32.to_be_bytes());
    let file = [&keytab(&[1])[..], &(-3_i32).to_be_bytes(), &[9; 3], &long, &[0; 6]].concat();
    assert_eq!(versions(&file, SERVICE), Ok(vec![300, 1]));
    assert_eq!(versions(&file, "kafka/db1"), Ok(vec![300, 1]));
}

#[test]
fn an_unusable_keytab_is_explained() {
    let file = keytab(&[1, 2]);
    for length in (0..file.len()).filter(|length| *length != keytab(&[1]).len()) {
        assert!(versions(&file[..length], SERVICE).is_err(), "{length}");
    }
    for other in ["kafka/db2@EXAMPLE.TEST", "kafka/db1@OTHER.TEST", "kafka"] {
        let expected = format!("it has no key for {other}; its principals are [{SERVICE}]");
        assert_eq!(versions(&file, other), Err(expected));
    }
    let rc4: Vec<u8> = file.iter().map(|&byte| if byte == 18 { 23 } else { byte }).collect();
    assert!(versions(&rc4, SERVICE).unwrap_err().ends_with("only rc4-hmac"));
    for (version, expected) in [(1, Some("rc4-hmac")), (3, None)] {
        let mixed = Keytab::parse(&[&rc4, &keytab(&[version])[2..]].concat(), &Principal::parse(SERVICE));
        assert_eq!(mixed.unwrap().unsupported.as_deref(), expected);
    }
}

#[test]
fn a_replacement_may_only_refer_to_groups_that_exist() {
    let is_valid = |replacement| rules(&format!("RULE:[2:$1](.*)s/s(.*)/{replacement}/")).is_ok();
    assert_eq!(["$1", r"$1\$", "$2"].map(is_valid), [true, true, false]);
}

fn rules(list: &str) -> Result<Rules, String> {
    Rules::parse(&list.split_terminator(',').map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn the_first_matching_rule_determines_the_user() {
    for (list, principal, expected) in [
        ("DEFAULT", "ann@HOME", Some("ann")),
        ("DEFAULT", "shop/web1@HOME", Some("shop")),
        ("DEFAULT", "ann@AWAY", None),
        ("DEFAULT", "ann@home", None),
        ("DEFAULT", "a/b/c@HOME", None),
        ("RULE:[1:$1@$0](.*@AWAY)s/@.*//,DEFAULT", "ann@AWAY", Some("ann")),
        ("RULE:[1:$1@$0](.*@AWAY)s/@.*//,DEFAULT", "ann@AWAY.NOT", None),
        ("RULE:[1:$1@$0](.*@AWAY.*)s/@.*//", "ann@AWAY@OTHER", None),
        ("RULE:[1:one],RULE:[2:$2-$1],DEFAULT", "shop/web1@HOME", Some("web1-shop")),
        ("RULE:[2:$1](shop)s/.*/store/", "shop/web1@HOME", Some("store")),
        (r"RULE:[1:$1](App\..*)s/App\.(.*)/$1/g", "App.pay@HOME", Some("pay")),
        ("RULE:[1:$1]s/a/o/", "banana@HOME", Some("bonana")),
        ("RULE:[1:$1]s/a/o/g/U", "banana@HOME", Some("BONONO")),
        ("RULE:[1:$1]s/x/o/L", "Ann@HOME", Some("ann")),
        ("RULE:[1:$1]/L", "Ann@HOME", Some("ann")),
        ("RULE:[1:$1@$0],DEFAULT", "ann@HOME", None),
        ("RULE:[1:$1]s/.*//,DEFAULT", "ann@HOME", None),
        ("RULE:[1:$1](a.*),DEFAULT", "a\nb@HOME", None),
    ] {
        let user = rules(list).unwrap().user(&Principal::parse(principal), "HOME");
        assert_eq!(user.ok().as_deref(), expected, "{list} {principal}");
    }
}

#[test]
fn invalid_rules_are_refused() {
    let tails =
        ["(a", "(*)", "s/a/b", "/X", "/L/L", "/g", " DEFAULT"].map(|tail| format!("RULE:[1:$1]{tail}"));
    let others = ["", "default", "DEFAULT/L", "RULE:[:$1]", "RULE:[1:$2]", "RULE:[1:$]", "RULE:[1:$1"];
    for list in tails.iter().map(String::as_str).chain(others) {
        assert!(rules(list).is_err(), "{list}");
    }
}

fn conf(text: &str) -> Result<Krb5Conf, String> {
    let mut conf = Krb5Conf::default();
    conf.add(text, |conf, include| match include {
        Include::Directory("/conf d") => conf.add("[libdefaults]\nclockskew=2m\n[realms]", |_, _| Ok(())),
        other => Err(format!("{other:?}")),
    })?;
    Ok(conf)
}

#[test]
fn the_first_value_in_libdefaults_applies() {
    let text = "[appdefaults]\ndefault_realm = NO\n\n [libdefaults] \n# default_realm = NO\nAWAY = {\ndefault_realm = NO\n}\n\
                includedir /conf d\n\tdefault_realm = \"HOME\" # ours\ndefault_realm = NO\nclockskew = 7";
    let expected =
        Krb5Conf { default_realm: Some("HOME".into()), clock_skew: Some(Duration::from_secs(120)) };
    assert_eq!(conf(text), Ok(expected));
    assert_eq!(conf(&text.replace('\n', "\r\n")), conf(text));
    assert_eq!(conf(""), Ok(Krb5Conf::default()));
    for line in ["default_realm HOME", "clockskew = -1", "}", "[realms", "include /missing"] {
        assert!(conf(&format!("[libdefaults]\n{line}")).unwrap_err().starts_with("line 2: "), "{line}");
    }
}
