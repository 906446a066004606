//! The limits in the control groups of this process. In a pod, these are the limits of the container.

use std::fs;
use std::path::Path;

/// The folder with the files of all control groups.
pub(crate) const ROOT: &str = "/sys/fs/cgroup";

/// The contents of a file in the groups of `own` and in all groups around them. `own` has the format of
/// `/proc/self/cgroup`. The names are those of version 2 and of version 1. The contents of several files of a
/// group are joined with a blank.
pub(crate) fn read_limits(root: &Path, own: &str, controller: &str, names: [&[&str]; 2]) -> Vec<String> {
    own.lines().filter_map(|line| read_limits_of(root, line, controller, names)).flatten().collect()
}

/// A line is `0::/GROUP` in version 2, and `NUMBER:CONTROLLER,…:/GROUP` in version 1.
fn read_limits_of(
    root: &Path,
    line: &str,
    controller: &str,
    [unified, legacy]: [&[&str]; 2],
) -> Option<Vec<String>> {
    let mut fields = line.splitn(3, ':').skip(1);
    let controllers = fields.next()?;
    let group = fields.next()?;
    let (folder, files) = match controllers {
        "" => (root.to_owned(), unified),
        _ if controllers.split(',').any(|name| name == controller) => (root.join(controller), legacy),
        _ => return None,
    };
    let read = |group: &Path| {
        let contents = files.iter().map(|file| fs::read_to_string(folder.join(group).join(file)).ok());
        Some(contents.collect::<Option<Vec<_>>>()?.join(" "))
    };
    // In a container, the name may be the one outside of it, and only the root exists.
    let around = Path::new(group).ancestors().filter_map(|group| group.strip_prefix("/").ok());
    Some(around.filter_map(read).collect())
}
