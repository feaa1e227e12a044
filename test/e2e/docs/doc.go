// Command docs runs the commands of the documentation as they are written, against the real binary
// and real clients, and compares their output with the pages. `make docs-test` starts it.
// TestEveryCommandIsRunOrMarked checks the rules below without running anything.
//
// # Pages
//
// Every fenced block names its language:
//
//	sh                     commands; each must exit with 0
//	console                commands after "$ ", each followed by its output
//	python, sql, go, …     programs; the page's scenario must use them, with the function block
//	text, yaml, json, …    output, pictures and files; a scenario may use them
//
// A command must print each line that the page shows, in any order, and may print more. In a shown
// line, "..." stands for any text, and IDs, dates and the name of the build may differ. If a shown
// line begins with "tidewater: ", the command must fail. A command that starts a server stays in
// the background once the server is ready.
//
// A block that cannot run here has a mark: a comment after it, which the reader does not see. If
// nobody has tried a product or a store, the text of the page must say so, too.
//
//	<!-- Not run by the tests: needs a Kubernetes cluster. -->
//	<!-- Run by `make engines`. -->
//
// "make TARGET" without arguments needs no mark if the gate, .ci/run, runs that target.
//
// A block after a line "[examples/FILE](link):" has the text of that file. `make reference` copies
// it, and TestReferenceOfExamples compares it.
//
// # Inline commands
//
// A code span in a sentence or a table that begins with a program is a name or a command. A name
// only refers to a command. A command is what a reader types, after filling in its placeholders.
//
//	program    name                                   command
//	tidewater  only subcommands: tidewater restore    with a value: tidewater verify TOPIC
//	           with flags, and incomplete:            with flags, and complete:
//	           tidewater restore --at                 tidewater partition list --moving
//	make       never                                  make stores
//	a script   alone: kafka-acls.sh                   kafka-log-dirs.sh --describe
//	others     with one word at most: helm upgrade    systemctl restart tidewater
//
// The variable programs lists the others. A lone flag, such as --at, and a usage line in
// docs/reference/commands.md are names, too. TestDocumentedCommandsAndFlagsExist in cmd/tidewater
// checks the names of tidewater. Nothing checks those of other programs.
//
// Each command needs one of these, best first:
//
//  1. A block of the page runs the same text.
//  2. The page's scenario runs it with the program "inline", which fills in placeholders and adds
//     the arguments that the sentence leaves out: inline 'tidewater verify TOPIC' TOPIC=orders.
//  3. A suite runs it: the gate runs the make target, or the scenario has "#: suite".
//  4. A comment of the page marks all commands that begin with its code spans. The marks of make
//     targets are in docs/operations/tests.md, and hold for all pages.
//
// These are marks:
//
//	<!-- The tests do not run `systemctl` and `journalctl`: they need a running systemd. -->
//	<!-- The gate does not run `make docker-test`: it needs a Docker engine. -->
//
// # Scenarios
//
// A page's commands run in page order, in one shell and in an empty directory. Its scenario is a
// shell script that does what the page says in words, with the functions of fixtures.sh. The
// scenario of docs/operations/drill.md is pages/operations/drill.sh, and that of bench/README.md is
// pages/bench/README.sh. A page without a scenario gets a running `tidewater dev`.
//
// The script runs before the first command, up to its first "#: before", "#: after" or "#: end".
// Lines that begin with "#:" are directives:
//
//	#: before COMMAND     the lines that follow run before this command
//	#: after COMMAND      or after it
//	#: end                or after the last command; QUICK=1 leaves these lines out
//	#: varies [COMMAND]   the numbers in its output are examples; without COMMAND, in all output
//	#: retry COMMAND      it only reads, and is repeated until its output is that of the page
//	#: ignore TEXT        shown lines with this text depend on the machine, and may be missing
//	#: replace TEXT WORD  a placeholder in commands, such as a date, becomes a shell word
//	#: needs TOOL...      programs that the script "install" provides
//	#: quick              the page is part of QUICK=1
//	#: portable           the page needs no namespaces
//	#: run-by TARGET      another make target runs the page's blocks
//	#: suite TARGET TEXT  a script of this make target has a line that runs this inline command
//
// COMMAND is a command of the page, or a part of exactly one. "COMMAND (2)" is the second that
// fits.
//
// # Isolation
//
// Each page has its own namespaces for network, mounts and processes. So pages run side by side on
// the default ports, write to /etc and /var/lib, and reach nothing outside. Further brokers run on
// machines of their own, which are network namespaces, too. The development store answers at the
// address of AWS S3. All this needs root. Without it, the portable pages run one after the other,
// on this machine's ports, and the others are reported as skipped, with the reason.
package main
