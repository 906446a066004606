//! The types that are derived from the table in `internal::settings`.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use internal::settings::Scope;

use super::ConfigError;
#[allow(clippy::wildcard_imports, reason = "a new setting can use any format")]
use super::formats::*;

/// A row of the table, with functions for its field in [`Settings`].
pub struct Declaration {
    pub name: &'static str,
    pub scope: Scope,
    pub default: Option<&'static str>,
    pub format: fn() -> String,
    pub(crate) set: fn(&mut Settings, &str) -> Result<(), String>,
    pub(crate) get: fn(&Settings) -> Option<String>,
    group: &'static str,
    help: &'static str,
    adjust: fn(Arg) -> Arg,
}

macro_rules! declare {
    (@default) => { None };
    (@default $default:literal) => { Some($default) };
    ($($group:ident {
        $($(#[doc = $doc:literal])* $scope:ident $name:ident: $format:ty $(= $default:literal)?;)*
    })*) => {
        /// The settings from one source, in which each is optional.
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct Settings {
            $($(pub $name: Option<<$format as Format>::Value>,)*)*
        }

        /// The complete, validated configuration of a node.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct NodeConfig {
            $($($(#[doc = $doc])* pub $name: <$format as Format>::Value,)*)*
        }

        pub static DECLARATIONS: &[Declaration] = &[$($(Declaration {
            name: stringify!($name),
            scope: Scope::$scope,
            default: declare!(@default $($default)?),
            format: <$format as Format>::name,
            set: |settings, text| <$format as Format>::parse(text).map(|value| settings.$name = Some(value)),
            get: |settings| settings.$name.as_ref().map(<$format as Format>::show),
            group: stringify!($group),
            help: concat!($($doc),*),
            adjust: <$format as Format>::adjust,
        },)*)*];

        impl Settings {
            /// These settings, with missing values taken from `others`.
            #[must_use]
            pub fn or(self, others: Self) -> Self {
                Self { $($($name: self.$name.or(others.$name),)*)* }
            }

            /// The settings that have this scope.
            #[must_use]
            pub fn only(self, scope: Scope) -> Self {
                Self { $($($name: self.$name.filter(|_| scope == Scope::$scope),)*)* }
            }

            /// Fails if a setting has no value. This validates nothing else.
            pub(super) fn complete(self) -> Result<NodeConfig, ConfigError> {
                let missing = |name| ConfigError::Invalid { name, reason: "it is not set".to_owned() };
                Ok(NodeConfig { $($($name: self.$name.ok_or_else(|| missing(stringify!($name)))?,)*)* })
            }
        }

        impl NodeConfig {
            /// Takes the live settings of another configuration.
            pub(super) fn adopt_live(&mut self, next: Self) {
                $($(if matches!(Scope::$scope, Scope::Live) {
                    self.$name = next.$name;
                })*)*
            }
        }

        impl From<&NodeConfig> for Settings {
            /// The settings that produce exactly this configuration on any machine.
            fn from(config: &NodeConfig) -> Self {
                let config = config.clone();
                Self { $($($name: Some(config.$name),)*)* }
            }
        }
    };
}

internal::settings!(declare);

/// The minimum similarity, from 0 to 1, for a name to be suggested instead of an unknown one.
const MIN_SIMILARITY: f64 = 0.7;

/// A name that is not in the table.
#[derive(Debug, thiserror::Error)]
#[error("there is no setting {name:?}{hint}")]
pub struct UnknownSetting {
    pub name: String,
    hint: String,
}

impl Declaration {
    pub(crate) fn find(name: &str) -> Result<&'static Self, UnknownSetting> {
        DECLARATIONS.iter().find(|setting| setting.name == name).ok_or_else(|| {
            let similarity = |other: &Self| strsim::jaro_winkler(&name.replace('-', "_"), other.name);
            let best = DECLARATIONS.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
            let best = best.filter(|best| similarity(best) >= MIN_SIMILARITY);
            let hint = best.map_or_default(|best| format!("; did you mean {:?}?", best.name));
            UnknownSetting { name: name.to_owned(), hint }
        })
    }

    pub fn description(&self) -> &'static str {
        self.help.trim().trim_end_matches('.')
    }

    /// The default is only in the help text: clap would treat its own default as a value of the user.
    fn flag(&'static self) -> Arg {
        let default = self.default.filter(|default| !default.is_empty());
        let default = default.map_or_default(|default| format!(" [default: {default}]"));
        // The flags are created once for each process.
        let flag = Arg::new(self.name)
            .long(&*self.name.replace('_', "-").leak())
            .env(&*format!("TRILITH_{}", self.name.to_uppercase()).leak())
            .value_name(&*(self.format)().leak())
            .value_parser(|text: &str| (self.set)(&mut Settings::default(), text).map(|()| text.to_owned()))
            .help_heading(self.group)
            .help(format!("{}{default}", self.description()));
        (self.adjust)(flag)
    }
}

impl Settings {
    pub(crate) fn defaults() -> Self {
        let mut defaults = Self::default();
        for (setting, default) in DECLARATIONS.iter().filter_map(|setting| Some((setting, setting.default?)))
        {
            (setting.set)(&mut defaults, default).expect("the defaults in the table are valid");
        }
        defaults
    }
}

impl Args for Settings {
    fn augment_args(command: Command) -> Command {
        command.args(DECLARATIONS.iter().map(Declaration::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut settings = Self::default();
        settings.update_from_arg_matches(matches).map(|()| settings)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in DECLARATIONS {
            let Some(texts) = matches.get_many::<String>(setting.name) else { continue };
            let invalid = |why| clap::Error::raw(clap::error::ErrorKind::InvalidValue, why);
            (setting.set)(self, &texts.cloned().collect::<Vec<_>>().join(",")).map_err(invalid)?;
        }
        Ok(())
    }
}
