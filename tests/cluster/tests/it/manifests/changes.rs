//! What an apply does to a cluster that serves clients.

use super::{Checkout, finish, lossy_proxy, recorded_changes};
use crate::common::{ALL, account_connect};
use rollcall_test_cluster::{Cluster, deadline, http_target::HttpTarget, mqtt::Version};
use std::{net::Ipv4Addr, sync::atomic::Ordering, time::Duration};

const SOON: Duration = Duration::from_secs(30);

struct World {
    cluster: Cluster,
    checkout: Checkout,
    target: HttpTarget,
}

impl World {
    #[track_caller]
    fn apply(&self, node: usize, arguments: &str, expected_code: i32) -> String {
        let mut command = self.checkout.command(&self.cluster, node, &format!("apply {arguments}"));
        finish(command.env("SINKS_HOOK_URL", format!("http://{}/hidden", self.target.address)), expected_code)
    }

    fn publish(&self, node: usize) {
        let connect = account_connect(("truck", "hidden-truck"), Version::V5, "truck-1");
        let code = self.cluster.connect_as(node, &connect).publish_acknowledged("trucks/truck-1/t", b"1", false);
        assert!(code.unwrap() < 0x80);
    }

    fn await_request_with(&self, token: &str) {
        deadline::until("the sink sends its token", SOON, || {
            self.publish(0);
            let has_token = self.target.take_accepted().iter().any(|one| one.headers["authorization"].ends_with(token));
            has_token.then_some(()).ok_or_else(|| "no such request".to_owned())
        });
    }

    fn a_wrong_file_names_its_line_and_changes_nothing(&self) {
        let before = recorded_changes(&self.cluster, 0);
        self.checkout.write("wrong.toml", "\u{feff}[rules.bad]\r\nsql = 'SELECT * FROM \"a\"'\r\nsinks = ['none']\r\n");

        let error = self.apply(0, "cluster.toml wrong.toml", 1);
        assert!(error.contains("wrong.toml:3: rules.bad: "), "{error}");
        assert_eq!(self.apply(1, "cluster.toml wrong.toml --dry-run", 1), error);
        assert!(self.apply(2, "cluster.toml --prune", 1).contains("the last administrator"));

        let preview = self.apply(0, "cluster.toml --dry-run", 0);
        assert_eq!(recorded_changes(&self.cluster, 0), before);

        let applied = self.apply(0, "cluster.toml", 0);
        assert_eq!(
            preview
                .replace("dry run: ", "")
                .replace("to create", "created")
                .replace("to update", "updated")
                .replace("to delete", "deleted"),
            applied
        );
    }

    fn a_changed_secret_takes_effect(&self) {
        self.await_request_with("hidden-token");
        self.checkout.write("hook-token", "hidden-next");
        assert!(self.apply(1, "cluster.toml", 0).contains("0 created, 1 updated"));
        self.await_request_with("hidden-next");
    }

    fn a_prune_keeps_undelivered_records(&self) {
        self.checkout.write(
            "paused.toml",
            &format!("[sinks.hook]\ntype = 'http'\nurl = '{}'\nenabled = false", self.target.url()),
        );

        self.target.respond_with(|_| Some(503));
        self.apply(0, "paused.toml", 0);
        self.publish(0);
        self.checkout.write("none.toml", "[sinks]");

        assert!(self.apply(0, "--prune none.toml", 1).contains("add an empty [rules]"));
        assert!(
            self.apply(0, "none.toml --prune=rules,sinks", 1)
                .contains("none.toml:1: sinks.hook: its undelivered records")
        );
        assert!(self.apply(0, "none.toml --prune=rules,sinks --discard-records", 0).contains("are discarded"));
    }

    /// Each list allows the topic, but some lists that mix the two do not.
    fn no_publish_is_denied_while_policies_are_replaced(&self) {
        let replace = |node: usize| {
            let policy = |effect: &str| {
                format!("{{ name = '{effect}{node}', effect = '{effect}', actions = ['connect', 'pub'] }}")
            };
            self.checkout.write("policies.toml", &format!("policies = [{}, {}]", policy("allow"), policy("deny")));
            self.apply(node, "policies.toml --prune=policies", 0);
        };

        let mut publishers = ALL.map(|node| self.cluster.connect(node, &format!("steady{node}")));
        let before = recorded_changes(&self.cluster, 0).len();
        std::thread::scope(|scope| {
            let replacing = scope.spawn(|| ALL.into_iter().rev().for_each(replace));
            while !replacing.is_finished() {
                for publisher in &mut publishers {
                    assert!(publisher.publish_acknowledged("steady", b"", false).unwrap() < 0x80);
                }
            }
        });

        assert_eq!(recorded_changes(&self.cluster, 0).len(), before + ALL.len());
    }

    fn the_response_to_a_change_of_the_own_password_is_lost(&self, node: usize) {
        let (url, changes) = lossy_proxy::start(self.cluster.nodes[node].addresses.admin);
        self.checkout.write("own.toml", "[users]\nadmin0 = { role = 'admin', password.from_env = 'NEXT' }");
        let mut apply = self.checkout.command(&self.cluster, node, "apply own.toml");
        apply.env("ROLLCALL_ADMIN_URL", url).env("NEXT", "hidden-next");
        assert!(finish(apply.env("ROLLCALL_PASSWORD", "hidden-truck"), 0).contains("1 updated"));
        assert!(changes.load(Ordering::SeqCst) > 1);
        assert_eq!(finish(apply.env("ROLLCALL_PASSWORD", "hidden-next"), 0), "no changes\n");
    }

    fn the_response_to_the_own_demotion_is_lost(&self, node: usize) {
        let (url, _) = lossy_proxy::start(self.cluster.nodes[node].addresses.admin);
        self.checkout.write("own.toml", "[users]\nadmin0 = { role = 'client' }");
        let mut apply = self.checkout.command(&self.cluster, node, "apply own.toml");
        apply.env("ROLLCALL_ADMIN_URL", url).env("ROLLCALL_PASSWORD", "hidden-next");
        assert!(finish(&mut apply, 0).contains("admin0 is no longer an administrator"));
        assert!(finish(&mut apply, 1).contains("403"));
    }

    fn the_caller_changes_its_own_password_during_an_election(&mut self) {
        let user = "{ role = 'admin', password.from_env = 'TRUCK_PASSWORD' }";
        self.checkout.write("users.toml", &format!("[users]\nadmin0 = {user}\nsecond = {user}"));

        let leader = self.cluster.leader();
        self.cluster.nodes[leader].kill();

        let node = self.cluster.others(leader)[0];
        assert!(self.apply(node, "users.toml --prune=users", 0).contains("1 created, 1 updated, 4 deleted"));

        let mut again = self.checkout.command(&self.cluster, node, "apply users.toml");
        assert!(finish(&mut again, 1).contains("401"));
        assert_eq!(finish(again.env("ROLLCALL_PASSWORD", "hidden-truck"), 0), "no changes\n");

        self.the_response_to_a_change_of_the_own_password_is_lost(node);
        self.the_response_to_the_own_demotion_is_lost(node);
    }
}

#[test]
fn a_serving_cluster_follows_its_manifest() {
    let cluster = Cluster::beside_others();
    let target = HttpTarget::start(Ipv4Addr::LOCALHOST.into());
    let mut world = World { cluster, checkout: Checkout::new(), target };
    world.a_wrong_file_names_its_line_and_changes_nothing();
    world.a_changed_secret_takes_effect();

    world.a_prune_keeps_undelivered_records();
    world.no_publish_is_denied_while_policies_are_replaced();
    world.the_caller_changes_its_own_password_during_an_election();
}
