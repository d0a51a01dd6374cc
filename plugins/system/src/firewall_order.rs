//! Finds the place of a rule among those of ufw, where the first rule that matches counts.

use std::net::IpAddr;

/// The incoming connections that a rule is about, and its verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope {
    allows: bool,
    protocol: String,
    ports: Vec<(u16, u16)>,
    /// The first and the last address of the sources.
    sources: (u128, u128),
    interface: Option<String>,
}

impl Scope {
    /// Reads a line `### tuple ### VERB PROTOCOL PORTS DESTINATION SOURCE_PORTS SOURCE [APP APP] DIRECTION`.
    /// Returns `None` for a rule about other traffic than that which comes in for any address of the host.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = words(line)?;
        let [verb, protocol, ports, "0.0.0.0/0" | "::/0", "any", source, .., direction] = words[..] else {
            return None;
        };
        let interface = direction.strip_prefix("in").filter(|_| !verb.starts_with("route:"))?;
        let range = |text: &str| {
            let (first, last) = text.split_once(':').unwrap_or((text, text));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        Some(Self {
            allows: verb.starts_with("allow") || verb.starts_with("limit"),
            protocol: protocol.to_owned(),
            ports: if ports == "any" {
                vec![(0, u16::MAX)]
            } else {
                ports.split(',').map(range).collect::<Option<_>>()?
            },
            sources: addresses(source)?,
            interface: interface.strip_prefix('_').map(str::to_owned),
        })
    }

    fn has_sources_of(&self, other: &Self) -> bool {
        (self.sources.0 <= other.sources.0 && other.sources.1 <= self.sources.1)
            && (self.interface.is_none() || self.interface == other.interface)
    }

    fn has_ports_of(&self, other: &Self) -> bool {
        (self.protocol == "any" || self.protocol == other.protocol)
            && other.ports.iter().all(|it| self.ports.iter().any(|own| own.0 <= it.0 && it.1 <= own.1))
    }

    fn shares_ports_with(&self, other: &Self) -> bool {
        (self.protocol == "any" || other.protocol == "any" || self.protocol == other.protocol)
            && other.ports.iter().any(|it| self.ports.iter().any(|own| own.0 <= it.1 && it.0 <= own.1))
    }

    /// True if this rule is an exception to another one, and so has to come first.
    ///
    /// A rule that lets in only passes one that would leave nothing of it. One that keeps out also passes those for more sources.
    fn is_exception_to(&self, other: &Self) -> bool {
        let is_for_fewer_sources = !self.has_sources_of(other);
        let is_covered = other.has_ports_of(self) && (is_for_fewer_sources || !self.has_ports_of(other));
        self.allows != other.allows
            && other.has_sources_of(self)
            && (is_covered || (!self.allows && is_for_fewer_sources && self.shares_ports_with(other)))
    }
}

/// Returns the words of a rule's line, without its comment.
fn words(line: &str) -> Option<Vec<&str>> {
    Some(line.strip_prefix("### tuple ### ")?.split(' ').take_while(|word| !word.starts_with("comment=")).collect())
}

fn addresses(network: &str) -> Option<(u128, u128)> {
    let (address, length) =
        network.split_once('/').map_or((network, None), |(address, length)| (address, Some(length)));
    let (address, bits) = match address.parse().ok()? {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128_u32),
    };
    let free = bits.checked_sub(length.map_or(Some(bits), |length| length.parse().ok())?)?;
    let mask = u128::MAX.checked_shr(128 - free).unwrap_or_default();
    Some((address & !mask, address | mask))
}

/// Returns the lines of a file's rules as ufw numbers them. The rules of an application count as one.
pub(crate) fn numbered(file: &str) -> Vec<(usize, &str)> {
    let (mut rules, mut applications, mut count) = (Vec::new(), Vec::new(), 0);
    for (line, words) in file.lines().filter_map(|line| Some((line, words(line)?))) {
        let application = (words.len() == 9).then(|| [words[3], words[5], words[6], words[7], words[8]]);
        let earlier = applications.iter().find(|(other, _)| Some(*other) == application).map(|(_, number)| *number);
        if earlier.is_none() {
            count += 1;
            applications.extend(application.map(|application| (application, count)));
        }
        rules.push((earlier.unwrap_or(count), line));
    }
    rules
}

/// Returns the number of the first rule in a file that this one has to precede.
pub(crate) fn place(rule: &Scope, file: &str) -> Option<usize> {
    let is_later = |line: &str| Scope::parse(line).is_some_and(|other| rule.is_exception_to(&other));
    numbered(file).into_iter().find(|(_, line)| is_later(line)).map(|(number, _)| number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(rule: &str) -> String {
        let [verb, protocol, ports, source] = rule.split(' ').collect::<Vec<_>>()[..] else { panic!("{rule}") };
        format!("### tuple ### {verb} {protocol} {ports} 0.0.0.0/0 any {source} in")
    }

    #[test]
    fn an_exception_comes_before_its_rule() {
        for (new, old, comes_first) in [
            ("deny tcp 80 192.0.2.7", "allow tcp 80 0.0.0.0/0", true),
            ("deny any any 192.0.2.7", "limit tcp 22 192.0.2.0/24", true),
            ("deny tcp 81 0.0.0.0/0", "allow tcp 80:90 0.0.0.0/0", true),
            ("allow tcp 22 192.0.2.0/24", "deny any 22 0.0.0.0/0", true),
            ("deny tcp 22 0.0.0.0/0", "allow any any 192.0.2.0/24", false),
            ("allow any any 192.0.2.0/24", "deny tcp 23 0.0.0.0/0", false),
            ("deny udp 80 192.0.2.7", "allow tcp 80 0.0.0.0/0", false),
            ("allow tcp 80 192.0.2.7", "allow tcp 80 0.0.0.0/0", false),
        ] {
            let scope = Scope::parse(&line(new)).unwrap();
            assert_eq!(place(&scope, &line(old)).is_some(), comes_first, "{new}, {old}");
        }
    }
}
