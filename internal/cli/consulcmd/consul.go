package consulcmd

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/console"
	"holdfast.dev/holdfast/internal/consul/consulconf"
	"holdfast.dev/holdfast/internal/server/consulagent"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/gctune"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
)

// NewConsul returns the command `holdfast consul`.
func NewConsul(revision string) *cobra.Command {
	return &cobra.Command{
		Use:   "consul COMMAND",
		Short: "Run in place of Consul, with its commands and configuration",
		Long:  consulHelp(),
		// Consul's flags use the syntax of package flag, not cobra's, so they are passed through
		// unchanged.
		DisableFlagParsing: true,
		Example:            overviewExamples,
		RunE: func(_ *cobra.Command, args []string) error {
			if code := Run(args, revision); code != 0 {
				return cmdutil.ExitCode(code)
			}
			return nil
		},
	}
}

// consulCommand is a subcommand of `holdfast consul`.
type consulCommand struct {
	name, summary string
	run           func(args []string, std streams) error
}

// streams holds the standard input, output and error of a command.
type streams struct {
	in       io.Reader
	out, err io.Writer
}

// fail prints one of Consul's error messages, which scripts may match, and returns exit code 1.
func (s streams) fail(text string) error {
	fmt.Fprintln(s.err, text)
	return cmdutil.ExitCode(1)
}

// failWith is like fail, but appends an error and its hint to the message.
func (s streams) failWith(text string, err error) error {
	text += ": " + err.Error()
	if hint := cmdutil.HintOf(err); hint != "" {
		text += "\nhint: " + hint
	}
	return s.fail(text)
}

func consulCommands(revision string) []consulCommand {
	return []consulCommand{
		{"acl", "manage ACL tokens, policies, roles and auth methods", consulACL},
		{"agent", "run an agent (see `holdfast consul agent -help`)", consulAgent},
		{"catalog", "list data centers, nodes or services", consulCatalog},
		{"enroll", "create an agent's identity for `holdfast server`: NAME -out DIR", consulEnroll},
		{"event", "fire a user event: -name NAME [PAYLOAD]", consulEvent},
		{"force-leave", "force a failed member to leave the cluster: NODE", consulForceLeave},
		{"info", "show the agent's runtime statistics", consulInfo},
		{"join", "join the agent to a cluster: ADDRESS...", consulJoin},
		{"keygen", "generate a gossip encryption key", consulKeygen},
		{"keyring", "manage gossip encryption keys: -list, -install, -use, -remove", consulKeyring},
		{"kv", "get, put, delete and list keys", consulKV},
		{"leave", "leave the cluster gracefully and stop the agent", consulLeave},
		{"lock", "run a command while holding a lock: PREFIX COMMAND...", consulLock},
		{"login", "exchange a JWT for an ACL token", consulLogin},
		{"logout", "delete the ACL token that a login created", consulLogout},
		{"maint", "enable, disable or show maintenance mode", consulMaint},
		{"members", "list the agents in the data center", consulMembers},
		{"operator", "inspect and manage the servers: raft, autopilot", consulOperator},
		{"reload", "reload the agent's configuration", consulReload},
		{"services", "register or deregister services with the agent", consulServices},
		{"snapshot", "save, restore or inspect a snapshot: save|restore|inspect FILE", consulSnapshot},
		{"tls", "create certificates, or move a running cluster to TLS", consulTLS},
		{"validate", "check configuration files and directories: PATH...", consulValidate},
		{"version", "print the version, as text or with -format=json", func(args []string, std streams) error { return consulVersion(args, std, revision) }},
		{"watch", "print data, or run a handler when it changes: -type TYPE", consulWatch},
	}
}

// Completions returns the commands of `holdfast consul` for shell completion. A tab separates
// each name from its description.
func Completions() (out []string) {
	for _, c := range consulCommands("") {
		out = append(out, c.name+"\t"+c.summary)
	}
	return out
}

func consulHelp() string {
	var b strings.Builder
	b.WriteString("Usage: holdfast consul COMMAND [flags] [arguments]\n\nRun in place of Consul, with its commands and configuration. When the binary is\ninvoked as \"consul\", it behaves like \"holdfast consul\".\n\nCommands:\n")
	for _, c := range consulCommands("") {
		fmt.Fprintf(&b, "  %-12s %s\n", c.name, c.summary)
	}
	b.WriteString("\nCommands that connect to an agent accept -http-addr, -ca-file, -client-cert,\n-client-key, -token and -token-file. They also read CONSUL_HTTP_ADDR,\n" +
		"CONSUL_HTTP_SSL, CONSUL_CACERT, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY,\nCONSUL_HTTP_TOKEN and CONSUL_HTTP_TOKEN_FILE. The default address is\nhttp://127.0.0.1:8500.\n\n" +
		"To reach a \"holdfast server\" cluster with a client context instead, add\n-context NAME or -context current.\n")
	return b.String()
}

// Run runs `consul` with the given arguments and returns its exit code.
func Run(args []string, revision string) int { return dispatch(args, consulCommands(revision)) }

func dispatch(args []string, commands []consulCommand) (status int) {
	stdout := cmdutil.NewCheckedOutput(os.Stdout)
	defer func() { status = stdout.Exit(status, os.Stderr) }()
	std := streams{os.Stdin, stdout, os.Stderr}
	if len(args) == 0 || args[0] == "-h" || args[0] == "-help" || args[0] == "--help" || args[0] == "help" {
		fmt.Fprintf(std.err, "%s\nExamples:\n%s\n", consulHelp(), overviewExamples)
		if len(args) == 0 {
			return 1
		}
		return 0
	}
	if args[0] == "-v" || args[0] == "-version" || args[0] == "--version" {
		args = []string{"version"}
	}
	for _, c := range commands {
		if c.name != args[0] {
			continue
		}
		err := c.run(args[1:], std)
		var code cmdutil.ExitCode
		switch {
		case err == nil:
			return 0
		case errors.Is(err, flag.ErrHelp):
			printExamples(std.err, args)
			return 0
		case errors.As(err, &code):
			return int(code)
		}
		cmdutil.PrintError(std.err, err)
		return 1
	}
	hint := "run holdfast consul -help to list the supported commands"
	if args[0] == "debug" {
		hint = "run holdfast debug bundle --endpoints URL, with the HTTP address of a server"
	}
	fmt.Fprintf(std.err, "error: %q is not a supported command\nhint: %s\n", args[0], hint)
	return 127
}

// runGroup runs the subcommand specified by args. If args is empty, runGroup prints the help and
// fails, as Consul does.
func runGroup(group string, args []string, std streams, commands []consulCommand) error {
	if len(args) > 0 && !slices.Contains([]string{"-h", "-help", "--help", "help"}, args[0]) {
		for _, c := range commands {
			if c.name == args[0] {
				return c.run(args[1:], std)
			}
		}
		return cmdutil.WithHint(fmt.Errorf("%q is not a subcommand of consul %s", args[0], group), "holdfast consul "+group+" -help")
	}
	fmt.Fprintf(std.err, "Usage: holdfast consul %s COMMAND [flags]\n\nCommands:\n", group)
	for _, c := range commands {
		fmt.Fprintf(std.err, "  %-16s %s\n", c.name, c.summary)
	}
	if len(args) == 0 {
		return cmdutil.ExitCode(1)
	}
	return flag.ErrHelp
}

func consulAgent(args []string, std streams) error { return runAgent(args, std, consulconf.System()) }

// runAgent runs an agent until a signal stops it.
func runAgent(args []string, std streams, o consulconf.Options) error {
	o.DefaultHost = member.DefaultHost
	result, err := consulconf.Parse(args, o)
	var f *fault.Error
	switch {
	case err == nil:
	case errors.Is(err, flag.ErrHelp), errors.As(err, &f) && f.Hint != "":
		return err
	default:
		return cmdutil.WithHint(err, "run holdfast consul agent -help, or check the configuration with holdfast consul validate FILE")
	}
	if result.Scratch != "" {
		if err := os.Mkdir(result.Scratch, 0o700); err != nil {
			return fmt.Errorf("failed to create a temporary directory for -dev: %w", err)
		}
		defer os.RemoveAll(result.Scratch)
	}
	log, err := logs.Open(result.Config.Log, logs.Streams{Stdout: cmdutil.LogOutput(std.out), Stderr: cmdutil.LogOutput(std.err)})
	if err != nil {
		return err
	}
	defer log.Close()
	for _, w := range result.Warnings {
		log.Warn(w)
	}
	env := member.System(log.Logger)
	if cmdutil.IsTerminal(os.Stderr) {
		env.ShowRecoveryCode = func(code string) { cmdutil.ShowRecoveryCode(std.err, code) }
	}
	log.Info("starting a Consul agent", "consul-version", discovery.ConsulVersion, "holdfast-version", member.Version, "node", result.Config.Name, "data-dir", result.Config.DataDir)
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	defer gctune.Pace()()
	defer env.Jobs.KeepSpare()()
	a, err := consulagent.Start(context.Background(), result.Config, env, consulagent.Hooks{
		Console: console.NewAgent,
		Reread: func() (*config.Config, error) {
			again, err := consulconf.Parse(args, o)
			if err != nil {
				return nil, err
			}
			return again.Config, nil
		},
		SetLevel: log.SetLevel,
	})
	if err == nil {
		gctune.ReleaseStartup()
		err = awaitConsul(a, result.Config.Consul, signals, log.Logger)
	}
	if err != nil {
		logs.Fatal(context.Background(), log.Logger, "the agent is exiting", err)
		return cmdutil.ExitCode(1)
	}
	return nil
}

// consulStopTimeout is the timeout for stopping an agent. Consul's users and its test suite wait at
// most 10 seconds.
const consulStopTimeout = 8 * time.Second

// awaitConsul waits until the agent has stopped. While waiting, awaitConsul handles the signals
// that stop the agent or reload its configuration.
func awaitConsul(a *consulagent.Agent, c *config.Consul, signals <-chan os.Signal, log *slog.Logger) error {
	ready := a.Ready()
	for {
		select {
		case <-ready:
			ready = nil
			cmdutil.NotifySystemd("READY=1")
		case <-a.Stopping():
			return a.Wait()
		case s := <-signals:
			if s == syscall.SIGHUP {
				if err := a.Reload(context.Background()); err != nil {
					log.Error("the configuration was not reloaded, or only in part; correct the error and reload again", "error", err)
				}
				continue
			}
			cmdutil.NotifySystemd("STOPPING=1")
			log.Info("caught a signal", "signal", s.String())
			stop, cancel := context.WithTimeout(context.Background(), consulStopTimeout)
			defer cancel()
			leave := c.LeaveOnInt
			if s == syscall.SIGTERM {
				leave = c.LeaveOnTerm
			}
			done := make(chan error, 1)
			go func() { done <- a.Stop(stop, leave) }()
			return awaitStop(stop, done, signals)
		}
	}
}

// awaitStop waits until the agent has stopped, the timeout expires, or a second signal arrives. A
// signal that immediately follows the first signal is ignored, because timeout(1) and many
// supervisors signal both the process and its process group. SIGHUP is ignored because it is also
// sent when a terminal is closed.
func awaitStop(stop context.Context, done <-chan error, signals <-chan os.Signal) error {
	start := time.Now()
	for {
		select {
		case err := <-done:
			return err
		case s := <-signals:
			if s != syscall.SIGHUP && time.Since(start) >= time.Second {
				return errors.New("a second signal interrupted the graceful shutdown")
			}
		case <-stop.Done():
			return errors.New("the graceful shutdown timed out")
		}
	}
}
