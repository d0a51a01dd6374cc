//! Makes a scenario from a seed.
//!
//! Faults show where steps meet on the same file, so most steps take a path that was used just before, often under its other name.

use crate::files::first_file;
use crate::rng::Rng;
use crate::scenario::{Condition, Edit, Host, Kill, Op, OutsideWrite, Scenario, Step, WaitKind};

const MAX_STEPS: usize = 200;
const FILE_MODES: [u32; 3] = [0o644, 0o640, 0o600];
/// No step sets these, so a mode shows who set it.
pub(crate) const OUTSIDE_MODES: [u32; 3] = [0o660, 0o604, 0o400];

pub(crate) fn scenario(seed: u64) -> Scenario {
    let mut rng = Rng::new(seed);
    let length = match rng.below(100) {
        0..65 => rng.within(4..=25),
        65..90 => rng.within(26..=70),
        90..98 => rng.within(71..=MAX_STEPS),
        _ => MAX_STEPS,
    };
    let machines = rng.pick(&[1, 1, 1, 2, 2, 3]);
    let mut hosts: Vec<Host> =
        (0..machines).map(|machine| Host { name: format!("h{}", machine + 1), machine }).collect();
    if rng.percent(20) {
        hosts.push(Host { name: "h1_again".to_owned(), machine: 0 });
    }
    // A long row of edits of different files on one host fills the queue of prefetched reads.
    let row = if length > 45 && rng.percent(50) { rng.within(45..=length.min(80)) } else { 0 };
    let width = if row > 0 { row.div_ceil(2) } else { rng.within(1..=3) };

    let focus = (hosts[0].clone(), "d0/p0".to_owned());
    let mut generator = Generator { rng, machines, hosts, width, steps: Vec::new(), focus };
    generator.row_of_edits(row);
    while generator.steps.len() < length {
        generator.add_steps();
    }
    let Generator { mut rng, hosts, mut steps, .. } = generator;
    steps.truncate(length);
    Scenario {
        machines,
        hosts,
        width,
        latency: if rng.percent(25) { 4 } else { 0 },
        has_perl: length > 25 || rng.percent(85),
        kills: kills(&mut rng, &steps),
        runs_twice: rng.percent(40),
        undo_kill: rng.percent(25).then(|| rng.within(2..=length)),
        late_seed: rng.next(),
        steps,
    }
}

fn kills(rng: &mut Rng, steps: &[Step]) -> Vec<Kill> {
    let mut places: Vec<usize> = (0..rng.pick(&[0, 0, 1, 1, 2, 3])).map(|_| rng.within(1..=steps.len() - 1)).collect();
    places.sort_unstable();
    let kill = |step: usize| {
        let next_wait = (step..steps.len()).find(|step| matches!(steps[*step].op, Op::Wait { .. }));
        match (rng.below(4), next_wait) {
            (0, Some(step)) => Kill::InWait { step },
            (1, _) => Kill::BeforeChange { step },
            (2, _) => Kill::AfterRecords(rng.within(3..=3 + 3 * step)),
            _ => Kill::During { step, after_ms: rng.next() % 20 },
        }
    };
    places.into_iter().map(kill).collect()
}

struct Generator {
    rng: Rng,
    machines: usize,
    hosts: Vec<Host>,
    width: usize,
    steps: Vec<Step>,
    /// The host and the file in `d0` or `d1` that were used last.
    focus: (Host, String),
}

impl Generator {
    fn push(&mut self, on: &[Host], op: Op) -> usize {
        self.steps.push(Step { on: on.to_vec(), op, when: None });
        self.steps.len() - 1
    }

    fn row_of_edits(&mut self, count: usize) {
        let on = [self.hosts[0].clone()];
        for n in 0..count {
            let op = self.line(format!("d{}/p{}", n % 2, n / 2));
            self.push(&on, op);
        }
    }

    /// Adds one step, or a few that belong together.
    fn add_steps(&mut self) {
        if self.rng.percent(50) {
            self.focus = (self.rng.pick(&self.hosts), self.any_file());
        }
        let on = self.on();
        match self.rng.below(100) {
            0..38 => self.change(&on),
            38..54 => self.look(&on),
            54..66 => self.wait(&on),
            66..75 => self.link(&on),
            75..83 => self.hard_link(&on),
            83..90 => self.folder(&on),
            90..95 => self.unpack(&on),
            _ => self.copy(),
        }
    }

    /// All machines, or the one in focus under one of its names.
    fn on(&mut self) -> Vec<Host> {
        if self.rng.percent(30) {
            return self.hosts[..self.machines].to_vec();
        }
        let names: Vec<Host> = self.hosts.iter().filter(|host| host.machine == self.focus.0.machine).cloned().collect();
        vec![self.rng.pick(&names)]
    }

    fn any_file(&mut self) -> String {
        let role = self.rng.pick(&['p', 'f']);
        self.file(role)
    }

    fn file(&mut self, role: char) -> String {
        format!("d{}/{role}{}", self.rng.below(2), self.rng.below(self.width.min(4)))
    }

    /// The file in focus, or the path through `via` that may lead to it.
    fn path(&mut self) -> String {
        let path = &self.focus.1;
        if self.rng.percent(20) { format!("via/{}", &path[3..]) } else { path.clone() }
    }

    fn key(&mut self) -> String {
        format!("k{}", self.rng.below(3))
    }

    /// There are few values, so that some steps find nothing to do.
    fn value(&mut self) -> String {
        format!("v{}", self.rng.below(3))
    }

    fn line(&mut self, path: String) -> Op {
        Op::Line { path, key: self.key(), value: Some(self.value()) }
    }

    fn write(&mut self, path: String) -> Op {
        let mode = self.rng.percent(50).then(|| self.rng.pick(&FILE_MODES));
        Op::File { path, content: Some(format!("k0={}\n", self.value())), mode }
    }

    fn change(&mut self, on: &[Host]) {
        let path = self.path();
        let always_exists = path.contains("/p");
        let declares_alters = !path.starts_with("via/") && self.rng.percent(60);
        let op = match (self.rng.below(10), always_exists) {
            (0..2, _) => self.write(path),
            (2..4, _) => self.line(path),
            (4, _) => Op::Block { path, content: format!("block {}", self.value()) },
            (5, true) => Op::Replace { path, key: self.key(), value: self.value() },
            (6, true) => Op::Line { path, key: self.key(), value: None },
            (7, true) => Op::File { path, content: None, mode: Some(self.rng.pick(&FILE_MODES)) },
            (5..8, false) => Op::Absent { path },
            _ => Op::Append { path, guarded: !always_exists, declares_alters },
        };
        self.push(on, op);
    }

    /// Looks at the file in focus, and lets a later step depend on the answer.
    fn look(&mut self, on: &[Host]) {
        let path = self.path();
        if self.rng.percent(40) {
            return self.read(on, path);
        }
        let look = self.push(on, Op::Look { path });
        if self.rng.percent(60) {
            self.change(on);
            let condition = Condition { look, exists: self.rng.percent(50) };
            self.steps.last_mut().expect("a step was just added").when = Some(condition);
        }
        self.push(on, Op::Record { of: look });
    }

    fn read(&mut self, on: &[Host], path: String) {
        let of = self.push(on, Op::Read { path });
        self.push(on, Op::Record { of });
    }

    /// Waits for the outside process, perhaps on another host, and then uses the file that it has written.
    fn wait(&mut self, on: &[Host]) {
        let mut writes = Vec::new();
        for n in 0..self.rng.within(1..=2) {
            self.focus = (self.rng.pick(&self.hosts), self.any_file());
            let edit = match (self.rng.percent(60), self.focus.1.contains("/p")) {
                (true, _) => Edit::Append(format!("outside-{}-{n}", self.steps.len())),
                (false, true) => Edit::Chmod(self.rng.pick(&OUTSIDE_MODES)),
                (false, false) => Edit::Remove,
            };
            writes.push(OutsideWrite { machine: self.focus.0.machine, path: self.focus.1.clone(), edit });
        }
        use WaitKind::{Blocking, ChangingScript, Polling, ReadOnlyScript};
        let kind = self.rng.pick(&[Blocking, Blocking, Polling, ReadOnlyScript, ChangingScript]);
        let has_new_mode = writes.last().is_some_and(|write| matches!(write.edit, Edit::Chmod(_)));
        self.push(on, Op::Wait { kind, writes });
        let on = self.on();
        if has_new_mode && self.rng.percent(40) {
            // With an answer from before the wait, this step would often find nothing to do.
            let (mode, text) = first_file(&self.focus.1, self.focus.0.machine);
            self.push(&on, Op::File { path: self.focus.1.clone(), content: Some(text), mode: Some(mode) });
            return;
        }
        if self.rng.percent(50) { self.look(&on) } else { self.change(&on) }
    }

    fn link(&mut self, on: &[Host]) {
        let path = format!("l{}", self.rng.below(2));
        match self.rng.below(5) {
            0 => drop(self.push(on, Op::Absent { path })),
            1..3 => {
                let target = format!("d{}", self.rng.below(2));
                self.push(on, Op::Link { path: "via".to_owned(), target });
                let op = self.line(format!("via/{}", &self.focus.1[3..]));
                self.push(on, op);
            }
            _ => {
                let target = self.path();
                self.push(on, Op::Link { path: path.clone(), target });
                self.change(on);
                self.read(on, path);
            }
        }
    }

    /// Changes a file under one of its names, and looks at it under the other.
    fn hard_link(&mut self, on: &[Host]) {
        let (one, other) = self.rng.pick(&[(0, 1), (1, 0)]);
        let path = format!("twin{one}");
        let (op, other) = match self.rng.below(3) {
            0 => (Op::File { path, content: None, mode: Some(self.rng.pick(&FILE_MODES)) }, format!("twin{other}")),
            1 => (Op::Append { path, guarded: false, declares_alters: false }, format!("twin{other}")),
            _ => (self.line(format!("pair{one}")), format!("pair{other}")),
        };
        self.push(on, op);
        let of = self.push(on, Op::Look { path: other });
        self.push(on, Op::Record { of });
    }

    fn folder(&mut self, on: &[Host]) {
        let path = format!("s{}{}", self.rng.below(2), self.rng.pick(&["", "/sub"]));
        if self.rng.percent(30) {
            self.push(on, Op::Absent { path });
            return;
        }
        let mode = self.rng.percent(60).then(|| self.rng.pick(&[0o755, 0o750, 0o700]));
        let file = self.write(format!("{path}/file"));
        self.push(on, Op::Directory { path, mode });
        if self.rng.percent(70) {
            self.push(on, file);
        }
    }

    fn unpack(&mut self, on: &[Host]) {
        let path = format!("u{}", self.steps.len());
        let edit = self.line(format!("{path}/page"));
        self.push(on, Op::Unpack { path });
        if self.rng.percent(40) {
            self.push(on, edit);
        }
    }

    fn copy(&mut self) {
        let (from, source) =
            if self.focus.1.contains("/p") { self.focus.clone() } else { (self.focus.0.clone(), self.file('p')) };
        self.focus = (self.rng.pick(&self.hosts), self.file('f'));
        let (to, path) = self.focus.clone();
        self.push(&[to], Op::Copy { from, source, path });
    }
}
