package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdflags"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
)

// NewEtcd returns the command `holdfast etcd`.
func NewEtcd(revision string) *cobra.Command {
	return &cobra.Command{
		Use:   "etcd [etcd's flags]",
		Short: "Run as a drop-in replacement for etcd",
		Long:  etcdflags.Help(),
		// etcd's flags use the syntax of Go's flag package, so cobra must pass them on unparsed.
		DisableFlagParsing: true,
		Example: `  holdfast etcd --name infra0 --data-dir infra0.etcd
  holdfast etcd --config-file /etc/etcd/etcd.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if code := RunEtcd(args, revision); code != 0 {
				return cmdutil.ExitCode(code)
			}
			if len(args) > 0 && cmdutil.IsHelpArgument(args[len(args)-1]) {
				fmt.Fprintf(cmd.OutOrStdout(), "\nExamples:\n%s\n", cmd.Example)
			}
			return nil
		},
	}
}

// RunEtcd runs `etcd` with its arguments. All messages are logged in etcd's format.
func RunEtcd(args []string, revision string) int {
	if len(args) > 0 && (args[0] == "gateway" || args[0] == "grpc-proxy") {
		fmt.Fprintf(os.Stderr, "error: %q is not in this build\nhint: use a TCP load balancer, or configure clients with all endpoints\n", args[0])
		return 1
	}
	stdout := cmdutil.NewCheckedOutput(os.Stdout)
	result, err := etcdflags.Parse(args, etcdflags.Options{
		Environ: os.Environ(), Stdout: stdout, Stderr: os.Stderr, ReadFile: userfile.ReadConfig, DefaultHost: member.DefaultHost, Build: revision,
	})
	if exit, ok := errors.AsType[etcdflags.ExitError](err); ok {
		return stdout.Exit(exit.Code, os.Stderr)
	}
	streams := logs.Streams{Stdout: cmdutil.LogOutput(os.Stdout), Stderr: cmdutil.LogOutput(os.Stderr)}
	log, logErr := logs.Open(result.Config.Log, streams)
	if logErr != nil {
		// The configured log cannot be opened, so report the error in the default log.
		log, _ = logs.Open(config.Etcd().Log, streams)
		err = errors.Join(err, logErr)
	}
	cmdutil.SurviveHangup()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, m := range result.Messages {
		log.LogAttrs(ctx, m.Level, m.Text, m.Attrs...)
	}
	if err == nil {
		log.LogAttrs(ctx, slog.LevelInfo, "starting an etcd server", append([]slog.Attr{
			slog.String("etcd-version", etcdflags.Version), slog.String("holdfast-version", member.Version)}, result.Settings...)...)
		env := member.System(log.Logger)
		env.FormerKEK = result.FormerKEK
		err = serve(ctx, result.Config, env)
	} else {
		log.LogAttrs(ctx, slog.LevelWarn, "failed to verify flags", slog.Any("error", err))
	}
	if err != nil {
		logFatal(ctx, log.Logger, err)
	}
	if closeErr := log.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return 1
	}
	return 0
}

// logFatal logs the fatal error that makes the process exit, including its hint.
func logFatal(ctx context.Context, log *slog.Logger, err error) {
	if shadowed, ok := errors.AsType[*etcdflags.ShadowedError](err); ok {
		log.LogAttrs(ctx, logs.LevelFatal, err.Error(), slog.String("environment-variable", shadowed.Variable))
		return
	}
	logs.Fatal(ctx, log, "stopping the server", err)
}
