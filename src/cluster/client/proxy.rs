//! Proxy selection for the API server, following Go's rules as kubectl does. kube 5.0 cannot be used for this: it
//! matches `NO_PROXY` against the proxy's address and rejects a trailing comma.

use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use super::environment::Environment;
use super::error::ConnectError;
use crate::core::base::url::without_credentials;

/// The proxy for `server`, or `None` for a direct connection.
///
/// `proxy-url` of the kubeconfig wins and ignores `NO_PROXY`, as in client-go. Otherwise `HTTPS_PROXY` is used,
/// unless the server is local, plain http, or matched by `NO_PROXY`.
pub(crate) fn choose(
    server: &Uri,
    kubeconfig_proxy: Option<&str>,
    environment: &Environment,
) -> Result<Option<Uri>, ConnectError> {
    if let Some(proxy) = kubeconfig_proxy.map(str::trim).filter(|proxy| !proxy.is_empty()) {
        return parse(proxy, "proxy-url of the kubeconfig").map(Some);
    }
    let Some(proxy) = environment.https_proxy.as_deref() else { return Ok(None) };
    let host = server.host().unwrap_or_default();
    if server.scheme_str() != Some("https") || is_local(host) {
        return Ok(None);
    }
    let port = server.port_u16().unwrap_or(443);
    if environment.no_proxy.as_deref().is_some_and(|list| matches_no_proxy(list, host, port)) {
        return Ok(None);
    }
    parse(proxy, "HTTPS_PROXY").map(Some)
}

/// Parses a proxy URL. Defaults to `http://` and rejects unsupported schemes.
fn parse(proxy: &str, origin: &'static str) -> Result<Uri, ConnectError> {
    let proxy = proxy.trim();
    let invalid_proxy = || ConnectError::Proxy { origin, proxy: without_credentials(proxy) };
    let with_scheme = match proxy.split_once("://") {
        None => format!("http://{proxy}"),
        // hyper-util's SOCKS connector always resolves names through the proxy.
        Some(("socks5h", rest)) => format!("socks5://{rest}"),
        Some(_) => proxy.to_owned(),
    };
    let uri: Uri = with_scheme.parse().map_err(|_| invalid_proxy())?;
    let is_known_scheme = matches!(uri.scheme_str(), Some("http" | "https" | "socks5"));
    if is_known_scheme && uri.host().is_some_and(|host| !host.is_empty()) { Ok(uri) } else { Err(invalid_proxy()) }
}

/// The decoded `user:password` of a proxy address, for basic authentication.
pub(crate) fn basic_credentials(proxy: &Uri) -> Option<Vec<u8>> {
    let (user_info, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let missing_separator = (!user_info.contains(':')).then_some(b':');
    Some(percent_decode_str(user_info).chain(missing_separator).collect())
}

/// The decoded user and password of a proxy address. SOCKS sends them separately, so either may contain a colon.
pub(crate) fn socks_credentials(proxy: &Uri) -> Option<(String, String)> {
    let (user_info, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(user), decode(password)))
}

/// Strips IPv6 brackets and trailing dots.
fn bare_host(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.')
}

fn is_local(host: &str) -> bool {
    let host = bare_host(host);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether a `NO_PROXY` list matches the host. Accepts Go's forms (`*`, IP, CIDR, `.suffix`, `*.suffix`, and a domain
/// with its subdomains, each with an optional port). Invalid entries are ignored.
fn matches_no_proxy(list: &str, host: &str, port: u16) -> bool {
    let host = bare_host(host).to_ascii_lowercase();
    let host_ip = host.parse::<IpAddr>().ok();
    list.split([',', ' ', '\t', '\n', ';']).map(str::trim).filter(|entry| !entry.is_empty()).any(|entry| {
        let entry = entry.to_ascii_lowercase();
        if entry == "*" {
            return true;
        }
        if let Some((network, bits)) = entry.split_once('/') {
            let network = format!("{}/{bits}", bare_host(network)).parse::<IpNet>().ok();
            return network.zip(host_ip).is_some_and(|(network, host_ip)| network.contains(&host_ip));
        }
        let (entry_host, entry_port) = split_port(&entry);
        if entry_port.is_some_and(|expected| expected != port) {
            return false;
        }
        match (bare_host(entry_host).parse::<IpAddr>(), host_ip) {
            (Ok(entry_ip), Some(host_ip)) => entry_ip == host_ip,
            (Ok(_), None) | (Err(_), Some(_)) => false,
            (Err(_), None) => matches_name(entry_host, &host),
        }
    })
}

fn split_port(entry: &str) -> (&str, Option<u16>) {
    if entry.parse::<IpAddr>().is_ok() {
        return (entry, None);
    }
    match entry.rsplit_once(':') {
        Some((name, port)) => port.parse().map_or((entry, None), |port| (name, Some(port))),
        None => (entry, None),
    }
}

/// `.corp` and `*.corp` match only subdomains; `corp` also matches itself.
fn matches_name(name: &str, host: &str) -> bool {
    let name = name.trim_end_matches('.');
    let is_subdomain = |suffix: &str| {
        !suffix.is_empty() && host.strip_suffix(suffix).is_some_and(|head| head.len() > 1 && head.ends_with('.'))
    };
    if let Some(suffix) = name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
        return is_subdomain(suffix);
    }
    host == name || is_subdomain(name)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("http://ann:p%40ss%3Aword@proxy:1", Some("ann:p@ss:word"))]
    #[case("http://ann:100%25%zz%@proxy:1", Some("ann:100%%zz%"))]
    #[case("http://token@proxy:1", Some("token:"))]
    #[case("http://proxy:1", None)]
    fn credentials_are_decoded(#[case] proxy: &'static str, #[case] expected: Option<&str>) {
        let got = basic_credentials(&Uri::from_static(proxy)).map(|pair| String::from_utf8(pair).unwrap());
        assert_eq!(got.as_deref(), expected);
    }

    #[rstest]
    #[case::star("*", "a.corp", 443, true)]
    #[case::exact("a.corp", "a.corp", 443, true)]
    #[case::subdomain("corp", "a.corp", 443, true)]
    #[case::not_a_suffix_of_a_word("corp", "acorp", 443, false)]
    #[case::dot_suffix(".corp", "a.corp", 443, true)]
    #[case::dot_suffix_not_itself(".corp", "corp", 443, false)]
    #[case::star_suffix("*.corp", "a.b.corp", 443, true)]
    #[case::case("A.Corp", "a.cORP", 443, true)]
    #[case::trailing_dot("a.corp", "a.corp.", 443, true)]
    #[case::trailing_comma("localhost,127.0.0.1,a.corp,", "a.corp", 443, true)]
    #[case::empty_entries("x,,a.corp", "a.corp", 443, true)]
    #[case::spaces(" x , a.corp ", "a.corp", 443, true)]
    #[case::port_matches("a.corp:6443", "a.corp", 6443, true)]
    #[case::port_differs("a.corp:6443", "a.corp", 443, false)]
    #[case::cidr("10.0.0.0/8", "10.1.2.3", 6443, true)]
    #[case::cidr_outside("10.0.0.0/8", "11.1.2.3", 6443, false)]
    #[case::cidr_all("0.0.0.0/0", "11.1.2.3", 6443, true)]
    #[case::cidr_v6("fd00::/8", "[fd12::1]", 6443, true)]
    #[case::cidr_never_matches_a_name("10.0.0.0/8", "a.corp", 443, false)]
    #[case::address("10.1.2.3", "10.1.2.3", 6443, true)]
    #[case::address_with_port("10.1.2.3:6443", "10.1.2.3", 6443, true)]
    #[case::address_v6("[fd12::1]:6443", "[fd12::1]", 6443, true)]
    #[case::bare_v6("fd12::1", "[fd12::1]", 6443, true)]
    #[case::nonsense("10.0.0.0/99,//,:,/,x:y:z", "10.1.2.3", 6443, false)]
    #[case::empty("", "a.corp", 443, false)]
    fn no_proxy_follows_the_rules_of_go(
        #[case] list: &str,
        #[case] host: &str,
        #[case] port: u16,
        #[case] excluded: bool,
    ) {
        assert_eq!(matches_no_proxy(list, host, port), excluded);
    }

    fn proxy_for(server: &str, kubeconfig: Option<&str>, https_proxy: &str, no_proxy: &str) -> Option<String> {
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let environment = Environment {
            https_proxy: non_empty(https_proxy),
            no_proxy: non_empty(no_proxy),
            ..Environment::default()
        };
        choose(&server.parse().unwrap(), kubeconfig, &environment).unwrap().map(|uri| uri.to_string())
    }

    #[rstest]
    #[case::used("https://34.1.2.3", None, "http://10.9.9.9:3128", "", Some("http://10.9.9.9:3128/"))]
    #[case::server_matched("https://10.1.2.3:6443", None, "http://proxy.corp:3128", "10.0.0.0/8", None)]
    #[case::proxys_own_address_does_not_count(
        "https://34.1.2.3",
        None,
        "http://10.9.9.9:3128",
        "10.0.0.0/8",
        Some("http://10.9.9.9:3128/")
    )]
    #[case::no_scheme("https://34.1.2.3", None, "proxy.corp:3128", "", Some("http://proxy.corp:3128/"))]
    #[case::kubeconfig_wins("https://a", Some("socks5://p:1080"), "http://q", "*", Some("socks5://p:1080/"))]
    #[case::kubeconfig_without_scheme("https://a", Some("p:1080"), "", "", Some("http://p:1080/"))]
    #[case::empty_kubeconfig_value("https://a", Some(" "), "http://q:1", "", Some("http://q:1/"))]
    #[case::loopback("https://127.0.0.1:6443", None, "http://q:1", "", None)]
    #[case::localhost("https://localhost:6443", None, "http://q:1", "", None)]
    #[case::loopback_v6("https://[::1]:6443", None, "http://q:1", "", None)]
    #[case::plain_http("http://sandbox:8080", None, "http://q:1", "", None)]
    #[case::remote_resolution("https://a", Some("socks5h://p:1080"), "", "", Some("socks5://p:1080/"))]
    fn chooses_the_proxy(
        #[case] server: &str,
        #[case] kubeconfig: Option<&str>,
        #[case] https_proxy: &str,
        #[case] no_proxy: &str,
        #[case] expected: Option<&str>,
    ) {
        assert_eq!(proxy_for(server, kubeconfig, https_proxy, no_proxy).as_deref(), expected);
    }

    #[test]
    fn an_unusable_proxy_is_named_without_its_password() {
        let environment = Environment { https_proxy: Some("ftp://me:pw@p:21".to_owned()), ..Environment::default() };
        let error = choose(&"https://a".parse().unwrap(), None, &environment).unwrap_err().to_string();
        assert_eq!(error, "HTTPS_PROXY is \"ftp://p:21\", which is not an http, https or socks5 URL");
    }
}
