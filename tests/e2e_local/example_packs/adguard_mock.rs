//! A mock of AdGuard Home's API for DNS rewrites, on loopback.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

pub(super) const PASSWORD: &str = "corr3ct-horse-battery";

pub(super) struct Settings {
    pub(super) rewrites: Vec<Value>,
    /// The switch for all rewrites.
    pub(super) enabled: bool,
}

#[derive(Clone)]
pub(super) struct AdGuard {
    pub(super) url: String,
    settings: Arc<Mutex<Settings>>,
}

pub(super) fn rewrite(domain: &str, answer: &str, enabled: bool) -> Value {
    json!({ "domain": domain, "answer": answer, "enabled": enabled })
}

impl AdGuard {
    pub(super) fn start(rewrites: Vec<Value>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has ports");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let mock = Self { url, settings: Arc::new(Mutex::new(Settings { rewrites, enabled: true })) };
        let server = mock.clone();
        // A client that hangs up early is of no interest.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(server.serve(stream))));
        mock
    }

    pub(super) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream.try_clone()?);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| {
            let mut headers = head.iter().filter_map(|line| line.split_once(": "));
            headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
        };
        let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let request = head.first().and_then(|line| line.rsplit_once(' ')).map_or("", |(request, _)| request);

        let login = format!("Basic {}", STANDARD.encode(format!("admin:{PASSWORD}")));
        let (status, text) = if header("authorization") != login {
            (401, String::new())
        } else if !body.is_empty() && header("content-type") != "application/json" {
            (415, String::new())
        } else {
            let answer = self.settings().answer(request, &serde_json::from_slice(&body).unwrap_or_default());
            answer.map_or((400, String::new()), |text| (200, text))
        };
        write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}", text.len())
    }
}

impl Settings {
    /// Returns the body of the response, or `None` for a bad request.
    fn answer(&mut self, request: &str, body: &Value) -> Option<String> {
        match request {
            "GET /control/rewrite/list" => return Some(json!(self.rewrites).to_string()),
            "POST /control/rewrite/add" => {
                let (domain, answer) = (body["domain"].as_str()?.to_lowercase(), body["answer"].as_str()?);
                self.rewrites.push(rewrite(&domain, answer, body["enabled"] != false));
            }
            "POST /control/rewrite/delete" => {
                self.rewrites.retain(|old| old["domain"] != body["domain"] || old["answer"] != body["answer"]);
            }
            _ => {
                let name = request.strip_prefix("GET /control/filtering/check_host?name=")?;
                let applies =
                    |rewrite: &&Value| self.enabled && rewrite["domain"] == name && rewrite["enabled"] == true;
                let found: Vec<&Value> = self.rewrites.iter().filter(applies).map(|it| &it["answer"]).collect();
                let check = match found.is_empty() {
                    true => json!({ "reason": "NotFilteredNotFound", "ip_addrs": null }),
                    false => json!({ "reason": "Rewrite", "ip_addrs": found }),
                };
                return Some(check.to_string());
            }
        }
        Some(String::new())
    }
}
