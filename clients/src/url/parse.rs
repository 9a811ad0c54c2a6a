//! Parses the forms of connection strings: URLs, libpq's `keyword=value` pairs, and the DSNs of Go's MySQL driver.
//!
//! Where a text could be a badly encoded password, it is rejected, because its pieces would be printed as other parts.

use std::str::FromStr;

use percent_encoding::percent_decode_str;

use super::{Secret, Url, UrlError, is_secret_parameter};
use crate::redact::{has_secret, has_secret_parameter};

/// The parameters, apart from secret ones, whose values may have an unencoded `@`.
const MAY_HAVE_AT_SIGN: [&str; 9] = [
    "user",
    "dbname",
    "host",
    "options",
    "application_name",
    "passfile",
    "sslrootcert",
    "sslcert",
    "sslkey",
];

/// The networks before the parentheses of an address, as in `tcp(localhost:3306)`.
const NETWORKS: [&str; 5] = ["tcp", "tcp4", "tcp6", "unix", ""];

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        // The protocols end their strings with a zero byte.
        if text.contains('\0') {
            return Err(UrlError::Encoding);
        }

        let text = text.trim();
        match text.split_once("://").filter(|(scheme, _)| is_scheme(scheme)) {
            Some((scheme, rest)) => parse_url(&scheme.to_ascii_lowercase(), rest),
            None if starts_with_keyword(text) => parse_keywords(text),
            None if is_go_dsn(text) => parse_go_dsn(text),
            None => Err(UrlError::Scheme),
        }
    }
}

impl Url {
    fn from_scheme(full_scheme: &str) -> Self {
        let scheme = full_scheme.trim_prefix("jdbc:");
        Self {
            scheme: scheme.split('+').next().unwrap_or(scheme).to_owned(),
            user: None,
            password: None,
            host: String::new(),
            port: None,
            path: String::new(),
            full_scheme: full_scheme.to_owned(),
            parameters: Vec::new(),
        }
    }

    fn add_parameter(&mut self, name: &str, value: String) {
        self.parameters.push((name.to_owned(), Secret::new(value)));
    }

    fn set_login(&mut self, user: String, password: String) {
        self.user = Some(user).filter(|user| !user.is_empty());
        self.password = (!password.is_empty()).then(|| Secret::new(password));
    }

    /// Sets the address from a list of `host:port`, in which either part may be missing.
    fn set_address(&mut self, list: &str) -> Result<(), UrlError> {
        let addresses: Vec<_> = list.split(',').map(parse_address).collect::<Result<_, _>>()?;
        if let [(host, port)] = &addresses[..]
            && is_host_name(host)
        {
            self.host.clone_from(host);
            self.port = *port;
            return Ok(());
        }

        let hosts: Vec<&str> = addresses.iter().map(|(host, _)| host.as_str()).collect();
        self.add_parameter("host", hosts.join(","));
        if addresses.iter().any(|(_, port)| port.is_some()) {
            let ports = addresses.iter().map(|(_, port)| port.map(|port| port.to_string()));
            let ports: Vec<String> = ports.map(Option::unwrap_or_default).collect();
            self.add_parameter("port", ports.join(","));
        }
        Ok(())
    }

    /// Sets the path and the parameters from `/path?query`.
    fn set_path_and_query(&mut self, location: &str) -> Result<(), UrlError> {
        let (path, query) = location.split_once('?').unwrap_or((location, ""));
        // An `@` may end a password that contains `/` or `?`. After a wrong separator, a password would be printed as a
        // part of the path or of another parameter.
        if path.contains(['@', '#']) || has_secret_parameter(path) {
            return Err(UrlError::Encoding);
        }
        self.path = percent_decode_text(path.trim_prefix('/'))?;

        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            // JDBC allows this one without a value.
            let pair = if pair == "ssl" { "ssl=true" } else { pair };
            let (name, value) = pair.split_once('=').ok_or(UrlError::Encoding)?;
            let is_suspect = value.contains('#') || has_secret_parameter(pair);
            if name.contains(['@', '#', '?', ';'])
                || value.contains('@') && !allows_at_sign(name)
                || is_suspect && !is_secret_parameter(name)
            {
                return Err(UrlError::Encoding);
            }

            // JDBC decodes its parameters like those of a form.
            let value = match self.full_scheme.starts_with("jdbc:") {
                true => percent_decode_text(&value.replace('+', " "))?,
                false => percent_decode_text(value)?,
            };
            self.add_parameter(&percent_decode_text(name)?, value);
        }
        Ok(())
    }
}

fn is_scheme(text: &str) -> bool {
    let name = text.trim_prefix("jdbc:");
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "+_".contains(c))
}

fn is_host_name(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c))
}

fn allows_at_sign(name: &str) -> bool {
    MAY_HAVE_AT_SIGN.contains(&name) || is_secret_parameter(name)
}

fn percent_decode_text(text: &str) -> Result<String, UrlError> {
    let decoded = percent_decode_str(text).decode_utf8().ok();
    let decoded = decoded.filter(|text| !text.contains('\0'));
    decoded.map(String::from).ok_or(UrlError::Encoding)
}

fn parse_url(scheme: &str, rest: &str) -> Result<Url, UrlError> {
    let mut url = Url::from_scheme(scheme);
    let (login, rest) = split_login(rest);
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    // These are typing mistakes for the colon, or parameters that precede an unencoded `@`.
    if user.contains([';', '?', '#']) {
        return Err(UrlError::Encoding);
    }
    url.set_login(percent_decode_text(user)?, percent_decode_text(password)?);

    let (address, location) = match split_parenthesized(rest) {
        Some(parts) => parts,
        None => rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len())),
    };
    // The location comes second, but its error explains a password that has a slash.
    let result = url.set_address(address);
    url.set_path_and_query(location)?;
    result.map(|()| url)
}

/// Splits the text after the scheme at the `@` that ends the login, if there is one.
fn split_login(text: &str) -> (&str, &str) {
    let head = text.split('/').next().unwrap_or_default();
    let (before_query, query) = head.split_once('?').unwrap_or((head, ""));
    let is_query = query.split('&').all(|pair| {
        let name = pair.split_once('=').map(|(name, _)| name);
        name.is_some_and(|name| !pair.contains('@') || allows_at_sign(name))
    });

    // As in libpq, a password may contain a question mark.
    let login = if is_query { before_query } else { head };
    login.rfind('@').map_or(("", text), |at| (&text[..at], &text[at + 1..]))
}

/// Splits `network(address)rest` into its address and the rest.
fn split_parenthesized(text: &str) -> Option<(&str, &str)> {
    let (network, rest) = text.split_once('(')?;
    let (address, rest) = rest.split_once(')').filter(|_| NETWORKS.contains(&network))?;
    (rest.is_empty() || rest.starts_with(['/', '?'])).then_some((address, rest))
}

fn parse_address(text: &str) -> Result<(String, Option<u16>), UrlError> {
    // The name of a Cloud SQL socket has colons.
    if text.starts_with('/') && !text.contains('@') {
        return Ok((text.to_owned(), None));
    }

    let (host, port) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').ok_or(UrlError::Address)?,
        None => text.split_at(text.find(':').unwrap_or(text.len())),
    };
    let host = percent_decode_text(host)?;
    if !is_host_name(&host) && !host.starts_with(['/', '@']) {
        return Err(UrlError::Address);
    }

    let port = match port {
        "" | ":" => None,
        _ => Some(port.strip_prefix(':').and_then(parse_port).ok_or(UrlError::Address)?),
    };
    Ok((host, port))
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

/// Returns true if the text has the form `user:password@tcp(host:port)/database`, or `user:password@/database`.
pub(crate) fn is_go_dsn(text: &str) -> bool {
    split_go_dsn(text).is_some()
}

/// Returns the login, the address and the location.
fn split_go_dsn(text: &str) -> Option<(&str, &str, &str)> {
    let mut schemes = crate::APIS.iter().flat_map(|api| api.schemes);
    if schemes.any(|scheme| text.contains(&format!("{scheme}://"))) {
        return None;
    }

    // The password is not encoded, so it may contain anything else.
    let after_logins = text.rmatch_indices('@').map(|(at, _)| (&text[..at], &text[at + 1..]));
    after_logins.chain([("", text)]).find_map(|(login, rest)| {
        let without_address = rest.starts_with('/') && !login.is_empty();
        let (address, location) = split_parenthesized(rest).or(without_address.then_some(("", rest)))?;
        location.starts_with('/').then_some((login, address, location))
    })
}

fn parse_go_dsn(text: &str) -> Result<Url, UrlError> {
    let (login, address, location) = split_go_dsn(text).ok_or(UrlError::Scheme)?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    if user.contains([';', '=', ' ']) || password.starts_with("//") {
        return Err(UrlError::Encoding);
    }

    let mut url = Url::from_scheme("mysql");
    url.set_login(user.to_owned(), password.to_owned());
    url.set_address(if address.is_empty() { "127.0.0.1:3306" } else { address })?;
    url.set_path_and_query(location)?;
    Ok(url)
}

fn starts_with_keyword(text: &str) -> bool {
    let keyword = text.split_once('=').map_or("", |(keyword, _)| keyword.trim_end());
    !keyword.is_empty() && keyword.chars().all(|c| c.is_ascii_alphabetic() || c == '_')
}

fn malformed_keywords_error() -> UrlError {
    let remedy = "expected keyword=value pairs that are separated by spaces; put a value with spaces in single quotes";
    UrlError::Parameter(format!("or a malformed one: {remedy}"))
}

fn parse_keywords(mut text: &str) -> Result<Url, UrlError> {
    let mut url = Url::from_scheme("postgres");
    while !text.is_empty() {
        let pair = text.split_once('=').filter(|_| starts_with_keyword(text));
        let (keyword, rest) = pair.ok_or_else(malformed_keywords_error)?;
        let keyword = keyword.trim_end();
        let (value, rest) = split_keyword_value(rest).ok_or_else(malformed_keywords_error)?;
        text = rest.trim_start();

        // After an empty value, or .NET's semicolons, a password would be printed as a part of this value.
        let has_other_pairs =
            has_secret(&value) || has_secret_parameter(&value) || value.contains(';') && value.contains('=');
        if has_other_pairs && !is_secret_parameter(keyword) {
            return Err(malformed_keywords_error());
        }

        // A later value replaces an earlier one, and a parameter takes precedence over a field.
        url.parameters.retain(|(name, _)| name != keyword);
        match keyword {
            "user" if !value.is_empty() => url.user = Some(value),
            "dbname" if !value.is_empty() && !value.contains(['=', ':']) => url.path = value,
            "host" if !value.is_empty() && is_host_name(&value) => url.host = value,
            "port" if parse_port(&value).is_some() => url.port = parse_port(&value),
            _ => url.add_parameter(keyword, value),
        }
    }
    Ok(url)
}

/// Splits the text after the `=` of a keyword into its value and the rest. Returns `None` if a quote is not closed.
pub(crate) fn split_keyword_value(text: &str) -> Option<(String, &str)> {
    let text = text.trim_ascii_start();
    let is_quoted = text.starts_with('\'');
    let mut chars = text[usize::from(is_quoted)..].chars();
    let mut value = String::new();
    loop {
        let rest = chars.as_str();
        match chars.next() {
            Some('\\') => value.extend(chars.next()),
            Some('\'') if is_quoted => return Some((value, chars.as_str())),
            Some(c) if is_quoted || !c.is_ascii_whitespace() => value.push(c),
            _ => return (!is_quoted).then_some((value, rest)),
        }
    }
}
