//! Lists a command's subcommands under several headings.

use clap::Command;

/// Headings, each with the names of its subcommands.
pub type Groups = [(&'static str, &'static [&'static str])];

/// Replaces the list of subcommands in a command's help by `groups`.
///
/// clap has a single heading for subcommands, so each group is rendered as a command of its own.
pub fn grouped(command: Command, groups: &Groups) -> Command {
    let style = command.get_styles().get_header();
    let mut template = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in groups {
        let commands = names.iter().filter_map(|name| {
            Some(Command::new(name).about(command.find_subcommand(name)?.get_about()?.clone()))
        });
        let group = Command::new(heading).subcommands(commands).disable_help_subcommand(true);
        let list = group.help_template("{subcommands}").render_help();
        template += &format!("{style}{heading}:{style:#}\n{}\n", list.ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}");
    command.help_template(template)
}

/// Checks that `groups` has each visible subcommand once, and nothing else.
///
/// # Panics
/// If it does not.
pub fn assert_all_grouped(command: &Command, groups: &Groups) {
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
    let mut visible = Vec::from_iter(visible.map(Command::get_name));
    let mut listed = Vec::from_iter(groups.iter().flat_map(|it| it.1).copied());
    visible.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, visible);
}
