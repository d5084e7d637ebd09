//! The parser of JAAS configurations.

use ottla_protocol::settings::jaas::*;

#[test]
fn users_and_passwords() {
    let text = r#"org.apache.kafka.common.security.plain.PlainLoginModule required
        username="admin" password="a\"b;c d" user_bob=secret user_eve="x=y" ;  "#;
    let options = options(text).unwrap();
    let pairs: Vec<_> = options.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let expected =
        [("password", "a\"b;c d"), ("user_bob", "secret"), ("user_eve", "x=y"), ("username", "admin")];
    assert_eq!(pairs, expected);
    assert!(ottla_protocol::settings::jaas::options("Module required;").unwrap().is_empty());
}

#[test]
fn quotes_of_either_kind_and_blanks_around_the_equals_sign() {
    let text = r#"Module required username = 'alice' password='a"b=\'c' note= "it's" empty='';"#;
    let options = options(text).unwrap();
    let pairs: Vec<_> = options.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let expected = [("empty", ""), ("note", "it's"), ("password", "a\"b='c"), ("username", "alice")];
    assert_eq!(pairs, expected);
}

#[test]
fn the_escapes_of_a_properties_file_are_resolved_only_if_there_is_no_entry_with_them() {
    let meant = options(r#"M required username="ann" password="p:w";"#);
    for escaped in [
        "M required \\\n  username=\"ann\" \\\n  password=\"p:w\";\n",
        "M required \\\r\nusername=\"ann\" \\\r\npassword=\"p:\\\r\n  w\";\\",
        "M required\\\n  username=\"ann\"\\\n  password=\"p:w\"\\\n;",
        "M required\n  username=\"ann\" \\\n  password=\"p:w\";",
        r#"M required \ username="ann" \ password="p:w";"#,
        r#"M required username="ann" \password="p:w";"#,
        r#"M required username=\"ann\" password=\"p\:w\";"#,
        r#"M required username\="ann" password\="p\u003aw";"#,
        r#"M required \nusername="ann"\n\tpassword="p:w"\n;"#,
    ] {
        assert_eq!(options(&unescaped(escaped).expect(escaped)), meant, "{escaped}");
    }
    for literal in [
        r#"M required username="DOMAIN\\ann" password="a\"b\\";"#,
        r"M required user_DOMAIN\ann=a\nb password=\t;",
        "M required \\\n username=\"no semicolon\"",
    ] {
        assert_eq!(unescaped(literal), None, "{literal}");
    }
}

#[test]
fn a_written_entry_has_the_same_options() {
    let pairs = [("user_a b", "x\\\"; y='"), ("password", ""), ("user_=", "\\")];
    let written = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    assert_eq!(options(&entry("Module", &written)), Ok(written));
}

#[test]
fn a_file_has_sections_modules_and_comments() {
    let text = "/* users; {all} */ One{a.Plain required // user_old=\"it's gone\"\r\n\
        user_ann=\"http://x/*{;}#\" /* user_ben=\"b\"\r\n */\r\n # user_cy=\"c\"\r\n; a.Scram OPTIONAL;};\r\n\
        in.Two {\n};\n\n";
    let sections = sections(text).unwrap();
    assert_eq!(sections.keys().collect::<Vec<_>>(), ["One", "in.Two"]);
    let [plain, scram] = &sections["One"][..] else { panic!("two entries") };
    assert_eq!((&*plain.module, &*scram.module), ("a.Plain", "a.Scram"));
    assert_eq!(plain.options, [("user_ann".to_owned(), "http://x/*{;}#".to_owned())].into());
}

#[test]
fn what_is_wrong_in_a_file_is_told_with_its_line() {
    for (text, line, part) in [
        ("A {\nM required a=\"b\"\n};", 3, "semicolon"),
        ("A {\nM required a=\"b;\nc=\"d\";};", 2, "quote"),
        ("A {\nM required a=\"b\";\nuser_c=\"d\";};", 3, "login module"),
        ("A { M required; };\nA { M required; };", 2, "earlier one"),
        ("A { M required;\nB { M required; };", 2, "does not end with };"),
        ("A { M required;", 1, "does not end with };"),
        ("M required a=b;", 1, "its name"),
        ("\n/* A { M required; };", 2, "comment"),
        ("A { M required; }; B", 1, "middle"),
    ] {
        let error = sections(text).err().unwrap();
        assert!(error.line == line && error.reason.contains(part), "{text}: {error:?}");
    }
}

#[test]
fn what_is_wrong_is_told_without_the_text() {
    for (text, why) in [
        ("Module required user_bob=secret", "it does not end with a semicolon"),
        ("Module required user_bob=secret; more", "something follows its semicolon"),
        ("Module required secret;", "an option is not of the form key=\"value\""),
        ("Module;", "it does not begin with a login module and `required`"),
    ] {
        assert_eq!(options(text), Err(why), "{text}");
    }
}
