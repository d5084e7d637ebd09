use super::*;

fn translated(line: &str) -> Result<Option<Vec<String>>> {
    translate(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

fn parses(words: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Options, clap::Error> {
    let words = words.into_iter().map(|word| word.as_ref().to_owned());
    Options::try_parse_from(std::iter::once("ottla".to_owned()).chain(words))
}

/// Each line of `cases` has their words, `=>`, and what is expected.
fn each(cases: &str, check: impl Fn(&str, &str)) {
    for case in cases.trim().lines() {
        let (theirs, expected) = case.trim().split_once(" => ").unwrap();
        assert!(parses(theirs.split(' ')).is_err(), "{theirs} is valid as it is, and is never translated");
        check(theirs, expected);
    }
}

#[test]
fn habits_become_valid_lines_that_mean_the_same() {
    let cases = "
        --bootstrap-server h:1 health => health --bootstrap=h:1
        topic list --brokers=h:1 --format json => topic list --bootstrap=h:1 --output=json
        topics --bootstrap-server h:1 --topic list --partitions 3 --create --replication-factor 2 => topic create --bootstrap=h:1 --partitions=3 --replicas=2 list
        --user topic topic create t -Nc a=b --topic-config c=d => topic create --user=topic -Nc=a=b --config=c=d t
        topic delete --topic a --topic=-b -y -- --topic => topic delete --yes -- a -b --topic
        topics --delete --topic a => topic delete a
        topic add-partitions t -n 2 => topic alter --add-partitions=2 t
        topic alter-config t --set a=b --delete c => topic alter --config=a=b --unset=c t
        topic trim-prefix t -o 5 --no-confirm => topic purge --before=5 --yes t
        consume --topic t --from-beginning --max-messages 3 => consume --from=beginning --count=3 t
        topic consume t --num 1 -o json --format {key} => consume --count=1 --output=json --format={key} t
        topic consume t -o end -f --timeout-ms 500 => consume --from=end --follow --idle-exit=500ms t
        -b h:1 -t t -C -o -5 -e -c2 -K: => consume --bootstrap=h:1 --from=-5 --count=2 --key-separator=: t
        consume t -o s@1800000000000 --isolation-level read_uncommitted => consume --from=@1800000000000 --uncommitted t
        consume --include a.* --property key.separator=, --property=print.key=true => consume --regex --key-separator=, a.*
        produce in.txt --topic t --property parse.key=true --acks -1 => produce --key-separator=\t --acks=all t in.txt
        produce t --property key.separator=: => produce t
        topic produce t -z lz4 - => produce --compression=lz4 t -
        -P -t t -X topic.partitioner=fnv1a_random => produce --partitioner=fnv1a_random t
        -P -t t a.jpg => produce --whole t a.jpg
        -P -t t -l a.txt => produce t a.txt
        consume t --last 3 --json => consume --tail=3 --output=json t
        tail t -f => consume --follow --tail=10 t
        -b h:1 status => health --bootstrap=h:1
        group describe --group g --members => group describe g
        group reset g --topic t --to-earliest => group reset --topic=t --to=beginning g
        groups --group g --reset-offsets --all-topics --shift-by -2 => group reset --all-topics --shift=-2 --dry-run g
        groups --reset-offsets --group g --topic t --to-offset 7 --execute => group reset --topic=t --to=7 g
        group seek g --to start => group reset --to=start --all-topics g
        group seek g --to end --topics a,b => group reset --to=end --topic=a --topic=b g
        configs --add-config a=1,b=[x,y] --entity-name t --alter --entity-type topics => config set topic t a=1 b=x,y
        configs --alter --entity-type brokers --entity-default --delete-config a,b => config unset broker all a b
        config describe --topic t --all => config describe --all topic t
        acls --add --allow-principal User:a --operation Read --operation Write --topic t => acl add --allow=Read --allow=Write --topic=t User:a
        security acl create --deny-principal a --deny-host 10.0.0.1 --operation all --cluster => acl add --host=10.0.0.1 --deny=all --cluster a
    ";
    each(cases, |theirs, expected| {
        let ours = translated(theirs).unwrap().expect(theirs);
        assert_eq!(ours.join(" "), expected);
        parses(&ours).expect(theirs);
    });
}

#[test]
fn what_would_mean_something_else_points_to_ours() {
    let cases = "
        topic produce t -k hush => --key for the key of all records
        topic --delete retention.ms alter-config orders => only with --topic
        topics --delete --topic a -- b => only with --topic
        group --delete a describe b => only with --group
        acls --add a --allow read --topic t => only with --allow-principal
        topic trim-prefix t => ottla topic purge
        topic add-partitions t --partitions 3 => --num COUNT
        topic alter t --replication-factor 3 => ottla topic move
        group seek g --to 1622505600 => @MILLISECONDS
        group reset g --topic t:0 --to-latest => --partitions
        group reset g --topic t --to-offset -1 => use an offset
        group reset g --topic t --to-datetime 1200 => use a time
        consume t --property print.timestamp=true => --format
        consume t -G g -e => --idle-exit
        consume t --offset 2:5 => --to POSITION
        configs --alter --topic t --add-config a=hush --delete-config b => one after the other
        configs --describe --entity-type topics --entity-default => defaults for brokers
        acl add --allow-principal a --deny-principal b --operation read --cluster => for each user
        acl add --allow-principal a --deny-host 10.0.0.1 --operation read --cluster => --host
        acl delete --allow-principal a --operation read --topic t => whatever they allow or deny
        health --password hush => OTTLA_PASSWORD
        health -X pass=hush => --command-config
        -L => ottla cluster
        create topic orders => ottla topic create TOPIC
        consume t --max-messages => --max-messages needs a value
    ";
    each(cases, |theirs, expected| {
        let said = translated(theirs).expect_err(theirs).to_string();
        assert!(said.contains(expected) && !said.contains("hush"), "{theirs}: {said}");
    });
}

#[test]
fn a_separator_is_taken_for_a_key_if_it_has_letters_and_the_short_option() {
    let is_key = |separator, line: &str| {
        is_meant_as_key(separator, &Vec::from_iter(line.split(' ').map(str::to_owned)))
    };
    assert!(is_key("anna", "produce t -k anna") && is_key("17", "consume t -k17"));
    assert!(!is_key(r"\t", r"produce t -k \t") && !is_key("=>", "produce t -k =>"));
    assert!(!is_key("SEP", "produce t --key-separator=SEP"));
}

#[test]
fn mistakes_stay_mistakes() {
    for line in ["topic lst", "consume t --frm 1", "consume t --from-beginning=false", "-", "-ä", "--"] {
        assert_eq!(translated(line).unwrap(), None, "{line}");
    }
    for line in
        ["topics a delete b", "topics --yes a delete b", "topics --topic t --alter --delete", "topics"]
    {
        assert!(parses(translated(line).unwrap().unwrap()).is_err(), "{line}");
    }
}

#[test]
fn the_table_names_only_commands_and_options_that_exist() {
    let mut root = Options::command();
    root.build();
    for (said, ours) in COMMANDS {
        assert!(subcommand(&root, said).is_none() && subcommand(&root, ours).is_some(), "{said}");
    }
    for (scope, names, meaning) in OPTIONS {
        let ours = match meaning {
            Meaning::Flag(ours) => ours,
            Meaning::Renamed(ours) => std::slice::from_ref(ours),
            Meaning::Subject | Meaning::Switch(_) | Meaning::Value(_) | Meaning::Differs(_) => &[],
        };
        for place in scope.split('|') {
            let path = COMMANDS.iter().find(|(said, _)| *said == place).map_or(place, |(_, ours)| ours);
            let command = subcommand(&root, path).expect(place);
            assert!(
                ours.iter().all(|one| find(command, name_and_value(one).0).is_some()),
                "{place}: {names:?}"
            );
        }
    }
}
