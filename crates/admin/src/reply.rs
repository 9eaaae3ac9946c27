//! The envelope of every JSON reply: the name of its command and its error, as in Apache's AdminServer.

use serde::Serialize;

/// A reply with the fields of `B` before `command` and `error`, and those of `A` after them.
#[derive(Serialize)]
pub(crate) struct JsonReply<B = (), A = ()> {
    #[serde(flatten)]
    before: B,
    command: String,
    pub(crate) error: Option<String>,
    #[serde(flatten)]
    after: A,
}

/// The reply of a command that has succeeded.
pub(crate) fn success(command: &str) -> JsonReply {
    JsonReply { before: (), command: command.to_owned(), error: None, after: () }
}

/// The reply of a command that has failed.
pub(crate) fn refusal(command: &str, error: String) -> JsonReply {
    JsonReply { error: Some(error), ..success(command) }
}

impl<A> JsonReply<(), A> {
    /// Adds the fields of a struct or a map at the beginning. `None` adds nothing.
    pub(crate) fn prepend<B>(self, fields: B) -> JsonReply<B, A> {
        JsonReply { before: fields, command: self.command, error: self.error, after: self.after }
    }
}

impl<B> JsonReply<B> {
    /// Adds the fields of a struct or a map at the end. `None` adds nothing.
    pub(crate) fn append<A>(self, fields: A) -> JsonReply<B, A> {
        JsonReply { before: self.before, command: self.command, error: self.error, after: fields }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Danger: a script that reads the lines of a reply finds its fields in another order.
    #[test]
    fn fields_surround_the_envelope() {
        let reply = success("name").prepend(json!({ "z": 1, "a": 2 })).append(Some(json!({ "last": 3 })));
        let expected = r#"{"z":1,"a":2,"command":"name","error":null,"last":3}"#;
        assert_eq!(serde_json::to_string(&reply).expect("JSON"), expected);
        let reply = refusal("name", "why".to_owned()).prepend(json!(null)).append(None::<()>);
        assert_eq!(serde_json::to_string(&reply).expect("JSON"), r#"{"command":"name","error":"why"}"#);
    }
}
