//! The memory limit of this process's control group, in version 1 or 2.

use std::fs::read_to_string;
use std::path::Path;

/// The lowest limit of the group and of those above it, in bytes. `root` is that of the file system. Version 1 has a huge number for none.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    // The paths of other mounts may be any bytes.
    let read = |file| Some(String::from_utf8_lossy(&std::fs::read(root.join(file)).ok()?).into_owned());
    let groups = read("proc/self/cgroup")?;
    read("proc/self/mountinfo")?.lines().filter_map(|mount| limit_in(root, mount, &groups)).min()
}

/// `mount` is a line of `mountinfo`; see proc(5).
fn limit_in(root: &Path, mount: &str, groups: &str) -> Option<u64> {
    let (place, system) = mount.split_once(" - ")?;
    let (controller, file) = match system.split(' ').next()? {
        "cgroup2" => ("", "memory.max"),
        "cgroup" => ("memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|it| it == controller).then_some(group)
    })?;
    let mut paths = place.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    let (top_group, mount_point) = (paths.next()?, root.join(paths.next()?.trim_start_matches('/')));
    // A container may have only its own part of the hierarchy mounted.
    let below = Path::new(group).strip_prefix(top_group).ok().filter(|it| !it.starts_with(".."))?;
    let read =
        |group: &Path, file: &str| read_to_string(mount_point.join(group).join(file)).unwrap_or_default();
    // Version 1 also tells of groups above that part.
    let statistics = read(below, "memory.stat");
    let inherited =
        statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
    below.ancestors().filter_map(|group| read(group, file).trim().parse::<u64>().ok()).chain(inherited).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in
            [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)].iter().chain(files)
        {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        memory_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_version_2() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /c rw shared:9 - cgroup2 cgroup2 rw";
        let files = [
            ("c/memory.max", "900"),
            ("c/a/memory.max", "500"),
            ("c/a/b/memory.max", "max"),
            ("c/z/memory.max", "7"),
        ];
        assert_eq!(limit("0::/", mounts, &files), Some(900));
        assert_eq!(limit("0::/a/b/c", mounts, &files), Some(500));
        assert_eq!(limit("0::/a/b", mounts, &files[2..]), None);
        assert_eq!(limit("0::/../outside", mounts, &files), None);
        assert_eq!(limit("nonsense", mounts, &files), None);
        assert_eq!(memory_limit(tempfile::tempdir().unwrap().path()), None);
    }

    #[test]
    fn a_container_finds_its_own_and_inherited_limits_in_version_1() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/pod\\x2d1/a\n0::/";
        let mounts = "2 1 0:2 / /u rw - cgroup2 none rw\n3 1 0:3 /pod\\134x2d1 /m rw - cgroup none rw,memory";
        let files = [
            ("m/memory.limit_in_bytes", "9223372036854771712"),
            ("m/a/memory.limit_in_bytes", "800"),
            ("m/a/memory.stat", "cache 1\nhierarchical_memory_limit 600"),
        ];
        assert_eq!(limit(groups, mounts, &files[..2]), Some(800));
        assert_eq!(limit(groups, mounts, &files), Some(600));
    }
}
