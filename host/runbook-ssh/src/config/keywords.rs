//! The keywords of ssh_config(5), and the values that ssh refuses for each.

use crate::config::jump;
use crate::config::words::time;

/// The kind of value that a keyword takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    /// A single word.
    One,
    /// Either `yes` or `no`.
    Flag,
    /// A duration.
    Time,
    /// An unsigned number.
    Number,
    /// A TCP port.
    Port,
    /// A list of jump hosts.
    Jump,
    /// One of the listed words.
    Word(&'static [&'static str]),
    /// Several words. The first line that applies to the host wins.
    Many,
    /// The rest of the line, unparsed.
    Rest,
    /// Any value. The keyword is obsolete, or its value isn't checked here.
    Anything,
}

const FLAGS: &str = "batchmode canonicalizefallbacklocal challengeresponseauthentication checkhostip \
    clearallforwardings compression dsaauthentication enableescapecommandline enablesshkeysign exitonforwardfailure \
    forkafterauthentication forwardx11 forwardx11trusted gatewayports gssapiauthentication gssapidelegatecredentials \
    gssapikeyexchange gssapirenewalforcesrekey gssapitrustdns hashknownhosts hostbasedauthentication identitiesonly \
    kbdinteractiveauthentication nohostauthenticationforlocalhost passwordauthentication permitlocalcommand \
    proxyusefdpass skeyauthentication stdinnull streamlocalbindunlink tcpkeepalive tisauthentication visualhostkey";
const ONE: &str = "bindaddress bindinterface ciphers casignaturealgorithms certificatefile controlmaster controlpath \
    controlpersist escapechar fingerprinthash forwardagent gssapiclientidentity gssapikexalgorithms \
    gssapiserveridentity hostbasedacceptedalgorithms hostbasedkeytypes hostkeyalgorithms hostkeyalias hostname \
    identityagent identityfile identityfile2 ignoreunknown kbdinteractivedevices kexalgorithms loglevel macs \
    obscurekeystroketiming pkcs11provider preferredauthentications pubkeyacceptedalgorithms pubkeyacceptedkeytypes \
    pubkeyauthentication refuseconnection requesttty revokedhostkeys securitykeyprovider smartcarddevice \
    stricthostkeychecking syslogfacility tag tunnel tunneldevice updatehostkeys user verifyhostkeydns versionaddendum \
    warnweakcrypto xauthlocation";
const TIMES: &str = "connecttimeout forwardx11timeout protocolkeepalives serveraliveinterval setuptimeout";
const NUMBERS: &str =
    "canonicalizemaxdots connectionattempts numberofpasswordprompts requiredrsasize serveralivecountmax";
const ANYTHING: &str = "addkeystoagent canonicaldomains canonicalizepermittedcnames channeltimeout cipher \
    dynamicforward fallbacktorsh globalknownhostsfile2 ipqos localforward logverbose permitremoteopen protocol \
    rekeylimit remoteforward rhostsauthentication sendenv streamlocalbindmask useblacklistedkeys useprivilegedport \
    userknownhostsfile2 useroaming usersh";

impl ValueKind {
    /// Returns the kind of value for a keyword. `None` if the keyword is unknown.
    pub(super) fn of(keyword: &str) -> Option<Self> {
        let one_of = |list: &str| list.split_ascii_whitespace().any(|word| word == keyword);
        Some(match keyword {
            "port" => Self::Port,
            "proxyjump" => Self::Jump,
            "globalknownhostsfile" | "userknownhostsfile" | "setenv" => Self::Many,
            "proxycommand" | "knownhostscommand" | "localcommand" | "remotecommand" => Self::Rest,
            "addressfamily" => Self::Word(&["inet", "inet6", "any"]),
            "canonicalizehostname" => Self::Word(&["true", "false", "yes", "no", "always", "none"]),
            "sessiontype" => Self::Word(&["none", "subsystem", "default"]),
            _ if one_of(FLAGS) => Self::Flag,
            _ if one_of(ONE) => Self::One,
            _ if one_of(TIMES) => Self::Time,
            _ if one_of(NUMBERS) => Self::Number,
            _ if one_of(ANYTHING) => Self::Anything,
            _ => return None,
        })
    }

    /// Returns ssh's error message if it would refuse these values for the keyword.
    pub(super) fn refusal(self, keyword: &str, words: &[String]) -> Option<String> {
        let Some(first) = words.first() else { return Some(format!("no argument after keyword \"{keyword}\"")) };
        let single = !matches!(self, Self::Many | Self::Rest | Self::Anything | Self::Jump);
        if single && first.is_empty() {
            return Some("Missing argument.".to_owned());
        }

        let is = |words: &[&str]| words.iter().any(|word| first.eq_ignore_ascii_case(word));
        let wrong = match self {
            Self::Flag if !is(&["yes", "no", "true", "false"]) => Some(format!("unsupported option \"{first}\".")),
            Self::Word(known) if !is(known) => Some(format!("unsupported option \"{first}\".")),
            Self::Time if !is(&["none"]) && time(first).is_none() => Some("invalid time value.".to_owned()),
            Self::Number if first.parse::<u32>().is_err() => Some("integer value invalid.".to_owned()),
            Self::Port if port(first).is_none() => Some(format!("Bad port '{first}'.")),
            Self::Jump if jump::parse(first).is_none() => Some(format!("Invalid ProxyJump \"{first}\"")),
            Self::Many if words.iter().any(String::is_empty) => Some(format!("keyword {keyword} empty argument")),
            Self::Many
                if keyword != "setenv" && words.len() > 1 && words.iter().any(|w| w.eq_ignore_ascii_case("none")) =>
            {
                Some(format!("keyword {keyword} \"none\" argument must appear alone."))
            }
            Self::Many if keyword == "setenv" && words.iter().any(|w| !w.contains('=')) => {
                Some("Invalid SetEnv.".to_owned())
            }
            _ => None,
        };
        let extra = || (single && words.len() > 1).then(|| format!("keyword {keyword} extra arguments at end of line"));
        wrong.or_else(extra)
    }
}

/// Parses a port number, or `ssh`, the only service name that people use here.
pub(super) fn port(text: &str) -> Option<u16> {
    match text.bytes().all(|b| b.is_ascii_digit()) {
        true => text.parse().ok().filter(|port| *port != 0),
        false => (text == "ssh").then_some(22),
    }
}
