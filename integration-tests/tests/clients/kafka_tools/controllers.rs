//! The tools with `--bootstrap-controller`, given a coordinator that is no broker and does not lead.

use ottla_integration_tests::cluster::Cluster;

use super::Tools;

pub fn administration(tools: &mut Tools, cluster: &Cluster) {
    let follower = cluster.coordinators[(cluster.controller() + 1) % 3].address();
    let at = format!("--bootstrap-controller {follower}");

    let entry = "--allow-principal User:alice --operation Read --topic parcels";
    tools.run(&format!("AclCommand {at} --add {entry}"), 0, "");
    tools.run(&format!("AclCommand {at} --list"), 0, "principal=User:alice");
    tools.await_part(&format!("AclCommand --bootstrap-server {} --list", cluster.bootstrap()), "User:alice");
    tools.run(&format!("AclCommand {at} --remove --force {entry}"), 0, "");
    assert!(!tools.run(&format!("AclCommand {at} --list"), 0, "").contains("User:alice"));
    assert!(cluster.coordinators.iter().any(|node| node.log_text().contains(r#"api="DeleteAcls""#)));

    let features = tools.run(&format!("FeatureCommand {at} describe"), 0, "");
    for (name, level) in
        [("metadata.version", "4.4-IV2"), ("kraft.version", "1"), ("eligible.leader.replicas.version", "1")]
    {
        let line = features.lines().find(|line| line.contains(name)).expect(&features);
        assert!(line.contains(&format!("FinalizedVersionLevel: {level}")), "{features}");
    }
    tools.run(
        &format!("FeatureCommand {at} upgrade --release-version 4.4"),
        0,
        "metadata.version was upgraded",
    );
    tools.run(
        &format!("FeatureCommand {at} downgrade --feature metadata.version=30"),
        1,
        "always at level 33",
    );

    tools.run(&format!("MetadataQuorumCommand {at} describe --status"), 0, "CurrentVoters");
    tools.run(&format!("MetadataQuorumCommand {at} describe --replication"), 0, "Follower");
    tools.run(&format!("ClusterTool cluster-id {at}"), 0, "Cluster ID: ");
    tools.run(&format!("ClusterTool list-endpoints {at}"), 0, "103");
    tools.run(&format!("reassign.ReassignPartitionsCommand {at} --list"), 0, "No partition reassignments");
}
