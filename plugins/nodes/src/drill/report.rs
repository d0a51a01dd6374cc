//! `drill-report`: says what was unavailable during a drill, and fails if that was too long.

use runbook_sdk::prelude::*;

/// A probe takes up to 2 seconds, and a pause of 1 follows. One that takes this long has waited out an outage.
const LONGEST_GAP: u64 = 10;
/// Kubernetes notices a lost node after up to 50 seconds, and the workloads are listed 15 before a drill ends.
const SHORTEST_FOR_WORKLOADS: u64 = 70;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The folder of `nodes/drill-watch`, in which the file `report` must exist by now.
    folder: TargetPath,
    /// How long the node was meant to be away, in seconds.
    seconds: u64,
    /// How many seconds the API server and each service may be unavailable.
    allowed: u64,
    /// The URLs of the services that were watched.
    #[input(default)]
    services: Vec<String>,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Report {
    /// A line for each thing that was watched, and for each workload that had no replica.
    summary: String,
}

/// The longest time in which something didn't answer.
struct Outage {
    /// The time from the last answer before it to the first one after it, or to the last sample.
    seconds: u64,
    /// True if the last sample has no answer.
    is_open: bool,
}

impl Outage {
    /// Reads the lines `sample NAME TIME up` and `sample NAME TIME down`. Returns `None` if there are none.
    fn read(lines: &[Vec<&str>], wanted: &str) -> Option<Self> {
        let samples = lines.iter().filter_map(|words| match words[..] {
            ["sample", name, time, state] if name == wanted => Some((time.parse::<u64>().ok()?, state == "up")),
            _ => None,
        });
        let mut samples = samples.peekable();
        let (mut last_answer, _) = *samples.peek()?;
        let mut outage = Self { seconds: 0, is_open: false };
        for (time, is_up) in samples {
            let gap = time.saturating_sub(last_answer);
            if !is_up || outage.is_open || gap > LONGEST_GAP {
                outage.seconds = outage.seconds.max(gap);
            }
            if is_up {
                last_answer = time;
            }
            outage.is_open = !is_up;
        }
        Some(outage)
    }
}

pub(crate) fn converge(Wanted { folder, seconds, allowed, services }: Wanted) -> Result<Report> {
    let observer = Machine::target("observer")?;
    let read =
        observer.cmd(["cat", &format!("{}/report", &*folder)]).privileged().reads([format!("path:{}", &*folder)]);
    let report = judge(&read.observe()?.ok()?.text(), seconds, allowed, &services)?;
    report.summary.lines().for_each(|line| warn!("{line}"));
    Ok(report)
}

fn judge(samples: &str, seconds: u64, allowed: u64, services: &[String]) -> Result<Report> {
    let lines: Vec<Vec<&str>> = samples.lines().map(|line| line.split_whitespace().collect()).collect();
    let outage = |name: &str| Outage::read(&lines, name).context(format!("the drill has no measurements of {name}"));
    let away = outage("machine")?.seconds;
    ensure!(
        away.saturating_mul(4) >= seconds.saturating_mul(3),
        "the machine was away for {away} s instead of {seconds}, so the drill shows nothing"
    );
    let (mut summary, mut has_survived) = (vec![format!("the machine was away for {away} s")], true);
    let services = services.iter().map(|url| (url.as_str(), url.as_str()));
    for (name, shown) in [("api", "the API server")].into_iter().chain(services) {
        let Outage { seconds, is_open } = outage(name)?;
        has_survived &= seconds <= allowed && !is_open;
        let end = if is_open { ", and wasn't back at the end" } else { "" };
        summary.push(format!("{shown} was away for {seconds} s{end}"));
    }
    summary.extend(workloads_without_replicas(&lines));
    if seconds < SHORTEST_FOR_WORKLOADS {
        summary.push(format!(
            "a drill under {SHORTEST_FOR_WORKLOADS} s may not show all workloads that lose their replicas"
        ));
    }
    let summary = summary.join("\n");
    ensure!(has_survived, "the cluster hasn't survived the drill, which allows {allowed} s:\n{summary}");
    Ok(Report { summary })
}

/// Reads the lines `workload NAMESPACE NAME WANTED AVAILABLE`.
fn workloads_without_replicas(lines: &[Vec<&str>]) -> Vec<String> {
    if !lines.iter().any(|words| words.first() == Some(&"workload")) {
        return vec!["the workloads couldn't be listed, so it's unknown which had no replica left".to_owned()];
    }
    let without = lines.iter().filter_map(|words| match words[..] {
        ["workload", namespace, name, wanted, "0" | "<none>"] if wanted != "0" => {
            Some(format!("{namespace}/{name} had no replica left"))
        }
        _ => None,
    });
    without.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes a sample for each character, 10 seconds apart: `#` answers, and `.` doesn't.
    fn samples(name: &str, states: &str) -> String {
        let line = |(at, state)| format!("sample {name} {} {}\n", at * 10, if state == '#' { "up" } else { "down" });
        states.chars().enumerate().map(line).collect()
    }

    fn verdict(machine: &str, api: &str, more: &str, services: &[String]) -> Result<String, String> {
        let text = samples("machine", machine) + &samples("api", api) + more;
        judge(&text, 40, 20, services).map(|report| report.summary).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn outages_and_workloads_are_named() {
        let workloads = "workload a plex 1 <none>\nworkload a idle 0 <none>\nworkload a dns 2 1\n";
        let wanted = "the machine was away for 40 s\nthe API server was away for 20 s\na/plex had no replica left\n\
                      a drill under 70 s may not show all workloads that lose their replicas";
        assert_eq!(verdict("#...#", "#.#.#", workloads, &[]).unwrap(), wanted);
        let unlisted = verdict("#....", "#####", "", &[]).unwrap();
        assert!(unlisted.contains("server was away for 0 s\nthe workloads couldn't be listed"), "{unlisted}");
    }

    #[test]
    fn a_bad_or_missing_result_fails() {
        let wiki = ["http://wiki/".to_owned()];
        for (verdict, words) in [
            (verdict("#...#", "#..##", "", &[]), "the API server was away for 30 s"),
            (verdict("#...#", "####.", "", &[]), "wasn't back at the end"),
            (verdict("#####", "#####", "", &[]), "away for 0 s instead of 40"),
            (verdict("#...#", "##", "sample api 40 up\n", &[]), "the API server was away for 30 s"),
            (verdict("#...#", "", "", &[]), "no measurements of api"),
            (verdict("#...#", "#####", "", &wiki), "no measurements of http://wiki/"),
            (verdict("#...#", "#####", &samples(&wiki[0], "#...#"), &wiki), "http://wiki/ was away for 40 s"),
        ] {
            assert!(verdict.as_ref().is_err_and(|error| error.contains(words)), "{verdict:?}");
        }
    }
}
