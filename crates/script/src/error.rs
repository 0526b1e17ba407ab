//! Errors in loading a script or a library. The texts are Redis' own, without the `ERR` code.

use crate::library::BAD_NAME;

/// Source code that does not compile, with the compiler's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CompileError(pub(crate) String);

/// An invalid shebang line, or a library that does not load.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message describes it")]
pub enum LoadError {
    #[error("Invalid script shebang")]
    InvalidShebang,
    #[error("Unexpected engine in script shebang: {0}")]
    UnexpectedEngine(String),
    #[error("Unknown lua shebang option: {0}")]
    UnknownOption(String),
    #[error("Unexpected flag in script shebang: {0}")]
    UnknownFlag(String),
    #[error("Missing library metadata")]
    MissingMetadata,
    #[error("Invalid library metadata")]
    InvalidMetadata,
    #[error("Invalid metadata value given: {0}")]
    InvalidMetadataValue(String),
    #[error("Invalid metadata value, name argument was given multiple times")]
    RepeatedName,
    #[error("Library name was not given")]
    MissingName,
    #[error("{BAD_NAME}")]
    InvalidName,
    #[error("Engine '{0}' not found")]
    EngineNotFound(String),
    #[error("Error compiling function: {0}")]
    Compile(#[from] CompileError),
    #[error("Error registering functions: {0}")]
    Registration(String),
    #[error("Error registering functions: FUNCTION LOAD timeout")]
    Timeout,
    #[error("No functions registered")]
    NoFunctions,
}
