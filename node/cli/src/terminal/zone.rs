//! The names of zones on the command line.

/// Stands for the name of a zone in the commands that Trellis prints.
pub(crate) const PLACEHOLDER: &str = "ZONE";

/// Parses the zone that a node gets.
pub(crate) fn parse(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("the name of a zone must not be empty"),
        PLACEHOLDER => Err("replace ZONE with the name of this machine's site, such as home or office"),
        name => Ok(name.to_owned()),
    }
}
