//! The parameters of a request, from its query and its form body.

use std::collections::BTreeMap;

use super::QueryError;
use crate::http::uri::Query;

/// The maximum number of parameters in a form.
const PARAMETERS_MAX: usize = 256;

/// The decoded parameters of a request. They can contain a web identity token, so debug output shows only their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Parameters(BTreeMap<String, String>);

impl Parameters {
    /// Parses an `application/x-www-form-urlencoded` body, and adds the parameters of the query.
    pub(crate) fn parse(query: &Query, body: &[u8]) -> Result<Parameters, QueryError> {
        let malformed = |message: &str| QueryError::new(400, "MalformedQueryString", message);
        let not_utf8 = || malformed("The parameters are not valid UTF-8.");
        let text = std::str::from_utf8(body).map_err(|_| not_utf8())?;
        if text.split('&').nth(PARAMETERS_MAX).is_some() {
            return Err(malformed(&format!("The request has more than {PARAMETERS_MAX} parameters.")));
        }
        let form = Query::parse(text).map_err(|_| not_utf8())?;
        let mut parameters = BTreeMap::new();
        for (name, value) in query.iter().chain(form.iter()) {
            let previous = parameters.insert(name.to_owned(), value.to_owned());
            if previous.is_some_and(|previous| previous != value) {
                return Err(malformed(&format!("The parameter {name:.64} has several values.")));
            }
        }
        Ok(Parameters(parameters))
    }

    /// The value of a parameter, unless it is missing or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value of a parameter that must not be missing or empty.
    pub fn require(&self, name: &str) -> Result<&str, QueryError> {
        let missing = || QueryError::validation(format!("The parameter {name} is required."));
        self.get(name).ok_or_else(missing)
    }

    /// The values of a list, which are sent as `LIST.member.1`, `LIST.member.2` and so on.
    pub fn members(&self, list: &str) -> Vec<&str> {
        let member = |index: usize| self.get(&format!("{list}.member.{index}"));
        (1..).map_while(member).collect()
    }

    /// The names of all parameters, including empty ones.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

impl FromIterator<(String, String)> for Parameters {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Parameters {
        Parameters(pairs.into_iter().collect())
    }
}

impl std::fmt::Debug for Parameters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

/// Parses the query and the body of a request, for fuzzing.
pub fn parse_parameters(query: &str, body: &[u8]) -> Option<Parameters> {
    Parameters::parse(&Query::parse(query).ok()?, body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_and_form_are_merged_unless_they_disagree() {
        let parameters = parse_parameters("A=1&B=x", b"A=1&C=a+b%26&L.member.1=p&L.member.2=q&E=").unwrap();
        let values = ["A", "B", "C", "E"].map(|name| parameters.get(name));
        assert_eq!(values, [Some("1"), Some("x"), Some("a b&"), None]);
        assert_eq!(parameters.members("L"), ["p", "q"]);
        for body in ["A=2", "C=1&C=2", "C=%ff", &"&".repeat(PARAMETERS_MAX)] {
            assert_eq!(parse_parameters("A=1", body.as_bytes()), None, "{body}");
        }
    }
}
