//! The parts of the OpenAPI document that all routes share.

use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, InfoBuilder, LicenseBuilder, OpenApi, OpenApiBuilder, Ref, RefOr,
    ResponseBuilder, SecurityRequirement,
};
use utoipa::{PartialSchema, ToSchema};

use super::problem::{PROBLEM_JSON, Problem, ProblemKind};

/// Returns the base document, into which the routes are merged.
pub(super) fn base_document() -> OpenApi {
    let info = InfoBuilder::new()
        .title("Quorate admin API")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "Status, membership, operations and settings of a Quorate cluster. Any node accepts any \
             request and forwards it if necessary. Every request is idempotent or reports what it \
             changed.",
        ))
        .license(Some(
            LicenseBuilder::new()
                .name(env!("CARGO_PKG_LICENSE"))
                .identifier(Some(env!("CARGO_PKG_LICENSE")))
                .build(),
        ))
        .build();
    let bearer = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some(
            "The token in the node's admin-token-file, or the read-only token in its admin-read-token-file. \
             Without an admin token, status needs no credentials. Neither do other requests if the cluster has \
             no password, or if they come from root or the node's own user.",
        ))
        .build();
    let basic = HttpBuilder::new()
        .scheme(HttpAuthScheme::Basic)
        .description(Some("A Redis user with admin rights, once the cluster has a password."))
        .build();
    let components = ComponentsBuilder::new()
        .security_scheme("bearer", SecurityScheme::Http(bearer))
        .security_scheme("basic", SecurityScheme::Http(basic))
        .schema(Problem::name(), Problem::schema())
        .schema(ProblemKind::name(), ProblemKind::schema())
        .build();
    OpenApiBuilder::new()
        .info(info)
        .components(Some(components))
        .security(Some(["bearer", "basic"].map(|name| SecurityRequirement::new(name, Vec::<String>::new()))))
        .build()
}

/// Adds the error response to every operation.
pub(super) fn add_problems(document: &mut OpenApi) {
    let problem = ContentBuilder::new().schema(Some(Ref::from_schema_name(Problem::name()))).build();
    let response = ResponseBuilder::new()
        .description("An error. Clients should branch on `kind`.")
        .content(PROBLEM_JSON, problem)
        .build();
    for item in document.paths.paths.values_mut() {
        let operations = [&mut item.get, &mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
        for operation in operations.into_iter().flatten() {
            operation.responses.responses.insert("default".to_owned(), RefOr::T(response.clone()));
        }
    }
}
