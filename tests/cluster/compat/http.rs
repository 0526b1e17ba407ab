//! The HTTP API as its OpenAPI document describes it: routes, parameters, and the fields of requests and responses.

use std::collections::BTreeSet;

use serde_json::Value;

/// The side that writes a body, which determines its compatible changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    /// The client: no required field may be added.
    Request,
    /// The node: no guaranteed field may become optional.
    Response,
}

const METHODS: [&str; 5] = ["get", "put", "post", "delete", "patch"];

/// Returns the facts of an OpenAPI document, one per line.
pub(super) fn facts(document: &Value) -> Vec<String> {
    let mut shapes = Shapes { document, lines: BTreeSet::new() };
    for (path, item) in document["paths"].as_object().expect("paths") {
        for method in METHODS.into_iter().filter(|method| item.get(method).is_some()) {
            shapes.operation(&format!("{} {path}", method.to_uppercase()), &item[method]);
        }
    }
    shapes.lines.into_iter().collect()
}

struct Shapes<'a> {
    document: &'a Value,
    lines: BTreeSet<String>,
}

impl Shapes<'_> {
    fn add(&mut self, subject: &str, fact: &str) {
        self.lines.insert(format!("{subject}: {fact}"));
    }

    fn operation(&mut self, route: &str, operation: &Value) {
        self.add(route, "a route");
        if operation["security"] == serde_json::json!([{}]) {
            self.add(route, "without a token");
        }
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let name = parameter["name"].as_str().expect("a name");
            // Path parameters are already part of the route.
            let place = parameter["in"].as_str().expect("a place");
            if place != "path" && parameter["required"] == true {
                self.add(route, &format!("needs {name}"));
            }
            self.schema(&format!("{route} {place} {name}"), &parameter["schema"], Side::Request);
        }
        let body = &operation["requestBody"];
        if body["required"] == true {
            self.add(route, "needs a body");
        }
        self.content(&format!("{route} body"), &body["content"], Side::Request);
        for (status, response) in operation["responses"].as_object().into_iter().flatten() {
            // All routes share one error format.
            let (of, status) =
                if status == "default" { ("any route", "failure") } else { (route, status.as_str()) };
            let subject = format!("{of} {status}");
            for header in response["headers"].as_object().into_iter().flat_map(|headers| headers.keys()) {
                self.add(&subject, &format!("header {header}"));
            }
            self.content(&subject, &response["content"], Side::Response);
        }
    }

    fn content(&mut self, subject: &str, content: &Value, side: Side) {
        for (kind, content) in content.as_object().into_iter().flatten() {
            self.add(subject, kind);
            self.schema(subject, &content["schema"], side);
        }
    }

    fn schema(&mut self, subject: &str, schema: &Value, side: Side) {
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self.document.pointer(reference.trim_start_matches('#'));
            return self.schema(subject, schema.expect("it is in the document"), side);
        }
        let several = schema["oneOf"].as_array().into_iter().chain(schema["anyOf"].as_array());
        several.flatten().for_each(|schema| self.schema(subject, schema, side));
        let kinds = schema["type"].as_array().cloned().unwrap_or_else(|| vec![schema["type"].clone()]);
        for kind in kinds.iter().filter_map(Value::as_str) {
            match (kind, side) {
                ("null", Side::Response) => self.add(subject, "needs to be looked at: it may be null"),
                ("null", Side::Request) => self.add(subject, kind),
                _ => {
                    let format = schema["format"].as_str().map(|format| format!(", {format}"));
                    self.add(subject, &format!("{kind}{}", format.unwrap_or_default()));
                }
            }
        }
        for value in schema["enum"].as_array().into_iter().flatten() {
            self.add(subject, &format!("can be {value}"));
        }
        let required: Vec<&str> =
            schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let of = format!("{subject} .{name}");
            match (side, required.contains(&name.as_str())) {
                (Side::Request, true) => self.add(subject, &format!("needs .{name}")),
                (Side::Response, false) => self.add(&of, "needs to be looked for: it may be left out"),
                _ => {}
            }
            self.schema(&of, field, side);
        }
        for (name, items) in [("[]", &schema["items"]), (".*", &schema["additionalProperties"])] {
            if items.is_object() {
                self.schema(&format!("{subject} {name}"), items, side);
            }
        }
    }
}
