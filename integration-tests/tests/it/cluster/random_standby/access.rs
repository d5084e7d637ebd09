//! Steps and invariants for ACLs and users, and the loss of all the primary's data.

use super::*;

impl World {
    fn column(&self, side: usize, line: &str, key: &str) -> BTreeSet<String> {
        let all = rows(&self.address(side), &words(line));
        all.iter().map(|row| row[key].as_str().expect("text").to_owned()).collect()
    }

    /// Each principal has one ACL.
    fn principals(&self, side: usize) -> BTreeSet<String> {
        self.column(side, "acl list", "principal")
    }

    fn users(&self, side: usize) -> BTreeSet<String> {
        let users = sdk::run(async { sdk::client(&self.address(side)).await.admin().list_users().await });
        users.expect("users").into_iter().map(|user| user.name).collect()
    }

    fn create_user(&self, side: usize, name: &str) {
        let line = format!("user create {name} --new-password-file /dev/stdin");
        said_with(&self.address(side), &words(&line), b"a long password\n");
    }

    pub(super) fn grant_access(&self) {
        self.ottla(PRIMARY, "acl add * --allow read --topic steady");
        self.ottla(PRIMARY, "acl add intern --deny read --topic steady");
        [PRIMARY, STANDBY].into_iter().for_each(|side| self.create_user(side, "leaver"));
    }

    pub(super) fn change_acls(&self, side: usize) {
        self.ottla(side, "acl remove intern --topic steady --yes");
        let user = if side == PRIMARY { "writer" } else { "guest" };
        self.ottla(side, &format!("acl add {user} --allow write --topic steady"));
    }

    pub(super) fn change_users(&self, side: usize) {
        self.ottla(side, "user delete leaver --yes");
        self.create_user(side, "joiner");
    }

    pub(super) fn check_access(&self) {
        wait_until(TIMEOUT, "ACLs and users to be equal or named", || {
            let acls = &self.principals(PRIMARY) ^ &self.principals(STANDBY);
            let users = &self.users(PRIMARY) ^ &self.users(STANDBY);
            let is_named =
                |name: &String| standby_health(&self.address(STANDBY))["problems"].to_string().contains(name);
            (acls.iter().all(|it| it == "User:guest") && acls.iter().chain(&users).all(is_named))
                .then_some(())
        });
    }

    pub(super) fn repair_access(&self) {
        if self.principals(STANDBY).contains("User:guest") {
            self.ottla(STANDBY, "acl remove guest --topic steady --yes");
        }
        let [wanted, present] = [PRIMARY, STANDBY].map(|side| self.users(side));
        wanted.difference(&present).for_each(|name| self.create_user(STANDBY, name));
        present
            .difference(&wanted)
            .for_each(|name| self.ottla(STANDBY, &format!("user delete {name} --yes")));
    }

    /// The primary restarts empty under its cluster id, and gets new topics. Then the standby takes over.
    pub(super) fn wipe_primary(&mut self) {
        self.repair();
        self.consumers.stop();
        let kept = |world: &Self| (world.principals(STANDBY), world.records(STANDBY, "steady"));
        let before = kept(self);
        self.sides[PRIMARY].nodes().for_each(|node| node.kill());
        for node in self.sides[PRIMARY].nodes() {
            std::fs::remove_dir_all(node.directory()).expect("a directory");
            node.start();
        }
        self.sides[PRIMARY].nodes().for_each(|node| node.wait_ready());
        for (name, restarts) in [("new", self.rng.below(2) == 0), ("newer", true)] {
            if restarts {
                self.start_mirror(&["--prune", "1s"]);
            }
            self.ottla(PRIMARY, &format!("topic create {name} --partitions 1 --replicas 3"));
            wait_until(TIMEOUT, "the new copy and the report of the loss", || {
                let is_reported =
                    standby_problems(&self.address(STANDBY))?.iter().any(|(_, kind)| kind == "lost");
                let topics = rows(&self.address(STANDBY), &["topic", "list"]);
                (is_reported && topics.iter().any(|it| it["topic"] == name && it["is_closed"] == true))
                    .then_some(())
            });
            assert_eq!(kept(self), before);
        }
        self.mirror = None;
        self.ottla(STANDBY, "migrate --promote --yes");
        [PRIMARY, STANDBY].into_iter().for_each(|side| self.ottla(side, "topic delete new newer --yes"));
        self.sides.swap(PRIMARY, STANDBY);
        self.repair_access();
        self.start_mirror(&[]);
        self.consumers.start(&self.sides[PRIMARY]);
    }
}
