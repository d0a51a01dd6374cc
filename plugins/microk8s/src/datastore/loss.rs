//! Says what the data of the chosen node lack.
//!
//! A confirmed write is on a majority of the voters. But a log can lose its end without a trace: when its last file goes, or
//! when dqlite starts and cuts off what is damaged. So "nothing is lost" needs logs that show their own end.

use std::collections::BTreeSet;

use super::facts::{Member, Role, Segment};
use super::history::History;
use super::survey::{Node, Survey};

#[derive(Debug)]
pub(super) struct Loss {
    /// The number of entries that are known to be lost.
    pub(super) count: u64,
    /// The reason why more may be lost, unless it's known that nothing is.
    doubt: Option<String>,
    /// True if a majority of the voters have the last write, and no file shows a later one.
    pub(super) is_agreed: bool,
    /// The known members, with their hosts.
    pub(super) members: Vec<Member>,
}

impl Loss {
    pub(super) fn of<'a>(source: &Node<'a>, survey: &Survey<'a>) -> Self {
        let data = &source.data;
        let count = count_lost(data, survey);
        let members = survey.with_hosts(&source.known_members());
        let voters: Vec<&Member> = members.iter().filter(|member| member.role == Role::Voter).collect();
        let present: Vec<&Node<'_>> = voters.iter().filter_map(|member| survey.node(&member.host)).collect();
        let is_majority =
            |test: &dyn Fn(&Node<'_>) -> bool| present.iter().filter(|node| test(node)).count() * 2 > voters.len();

        let last = data.writes().next_back().map(|(_, entry, _)| entry);
        let has_all = |node: &Node<'_>| {
            let has_last = last.is_some_and(|last| node.runs.iter().any(|run| run.entries.contains(last)));
            has_last || (node.data.end() > 0 && data.writes_beyond(&node.data) == 0)
        };
        let are_all_whole = present.len() == voters.len() && present.iter().all(|node| has_whole_end(node));
        let is_proven = is_majority(&|node| shows_its_end(node) && (are_all_whole || has_all(node)))
            && survey.nodes.iter().all(|node| !has_all(node) || ends_in_open_segment(node));

        let absent: Vec<&str> = voters.iter().filter(|one| one.host.is_empty()).map(|one| one.ip()).collect();
        let damaged: Vec<&str> = present.iter().filter(|node| !has_whole_end(node)).map(|node| node.name()).collect();
        let doubt = (!is_proven).then(|| match (&absent[..], &damaged[..]) {
            ([], []) => {
                "No file shows a loss, but when dqlite starts, it cuts off a damaged end without a trace".to_owned()
            }
            ([], _) => format!("The end of the log is missing or damaged on {}", damaged.join(", ")),
            _ => format!("Newer data may be on {}", absent.join(", ")),
        });
        let doubt = describe_separated(source, survey).or(doubt);
        let is_agreed = count == 0 && is_majority(&|node| has_all(node) && has_whole_end(node));
        Self { count, doubt, is_agreed, members }
    }

    /// Returns the verdict, which goes on from "node1 has the newest data".
    pub(super) fn describe(&self, data: &History<'_>) -> String {
        let changes = data.whole_until().map_or("changes".to_owned(), |time| format!("changes after {time}"));
        match (self.count, &self.doubt) {
            (0, None) => ", and nothing is lost".to_owned(),
            (0, Some(doubt)) => format!(", but {changes} may be lost. {doubt}"),
            (1, _) => format!(", but at least 1 entry is lost, with {changes}"),
            (count, _) => format!(", but at least {count} entries are lost, with {changes}"),
        }
    }

    /// Returns a line for each member that isn't among the nodes.
    pub(super) fn describe_absent(members: &[Member]) -> impl Iterator<Item = String> {
        let absent = members.iter().filter(|member| member.host.is_empty());
        absent.map(|member| format!("{}: a member that isn't among these hosts, so it wasn't read", member.ip()))
    }
}

/// Names the nodes that the source has gone on without, for so long that their logs have no entry to compare.
fn describe_separated<'a>(source: &Node<'a>, survey: &Survey<'a>) -> Option<String> {
    let names: Vec<&str> =
        survey.nodes.iter().filter(|it| survey.has_run_without(source, it)).map(Node::name).collect();
    (!names.is_empty()).then(|| {
        let (source, names) = (source.name(), names.join(", "));
        format!(
            "Earlier ones may be lost, too: {source} has run without {names}, whose data can't be compared with its own"
        )
    })
}

/// Counts the entries that any file of any node shows, and that the data lack.
fn count_lost(data: &History<'_>, survey: &Survey<'_>) -> u64 {
    let kept: BTreeSet<&str> = data.writes().map(|(_, entry, _)| entry.mark.as_str()).collect();
    let writes = survey.nodes.iter().flat_map(|node| &node.runs).flat_map(|run| run.writes());
    let comparable = writes.filter(|(index, _)| *index >= data.first()).map(|(_, entry)| entry.mark.as_str());
    let seen: BTreeSet<&str> = comparable.filter(|mark| !kept.contains(mark)).collect();
    let on_node = |node: &Node<'_>| node.data.writes_beyond(data).max(named_end(node).saturating_sub(data.end()));
    survey.nodes.iter().map(on_node).fold(seen.len() as u64, u64::max)
}

/// Returns the highest index that a node is known to have had, although its files don't give it.
fn named_end(node: &Node<'_>) -> u64 {
    let folder = &node.facts.folder;
    let damaged = folder.segments.iter().filter(|one| !one.is_whole()).filter_map(|one| Some(one.range()?.1));
    let writes = node.runs.iter().filter_map(|run| Some(run.writes().last()?.0));
    damaged.chain(writes).chain(folder.snapshots.iter().map(|one| one.index())).max().unwrap_or_default()
}

/// Returns the segments that dqlite would load, in its order.
fn segments<'a>(node: &Node<'a>) -> Vec<&'a Segment> {
    let mut live: Vec<&Segment> =
        node.facts.folder.segments.iter().filter(|one| one.set_aside_at().is_none()).collect();
    live.sort_by_key(|one| (one.counter(), one.range()));
    live
}

/// True if nothing suggests that entries followed the last readable one.
fn has_whole_end(node: &Node<'_>) -> bool {
    let segments = segments(node);
    let Some(last) = segments.iter().rposition(|one| one.size > 0 || one.counter().is_none()) else { return false };
    // Empty open segments are room for later entries, but only after one that is in use.
    let is_followed_rightly = segments[last].counter().is_some() || last + 1 == segments.len();
    let has_whole_end = !segments[last].is_torn && (segments[last].counter().is_some() || segments[last].is_whole());
    is_followed_rightly && has_whole_end && !node.runs.is_empty()
}

/// True if the last write of a node is in an open segment, so that dqlite hasn't started there since.
fn ends_in_open_segment(node: &Node<'_>) -> bool {
    segments(node).iter().any(|one| one.counter().is_some() && one.runs.iter().flatten().any(|entry| entry.is_write()))
}

fn shows_its_end(node: &Node<'_>) -> bool {
    has_whole_end(node) && ends_in_open_segment(node)
}
