package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/probe"
)

// NewProbe returns the command `holdfast probe`.
func NewProbe() *cobra.Command {
	return &cobra.Command{
		Use:   "probe URL",
		Short: "Ask a member's probe port whether it is live or ready",
		Long: `Request /livez or /readyz from the port that --listen-probe opens, and exit with
status 0 if the answer is 200. The command needs no certificate. Use it as the
health check of a container, because the image has neither a shell nor curl.`,
		Args:    cobra.ExactArgs(1),
		Example: `  holdfast probe http://127.0.0.1:2382/readyz`,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), 5*time.Second)
			defer cancel()
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, args[0], nil)
			if err != nil || r.URL.Scheme != "http" || r.URL.Path != "/livez" && r.URL.Path != "/readyz" {
				return cmdutil.UsageError(fmt.Errorf("%q is not http://HOST:PORT/livez or http://HOST:PORT/readyz", args[0]))
			}
			resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r) // without proxies or redirects
			if err != nil {
				return cmdutil.WithHint(err, "check that the member is running, and that listen.probe or --listen-probe names this port")
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return cmdutil.WithHint(fmt.Errorf("the probe failed with status code %d", resp.StatusCode), "the member's log and `holdfast status` show the reason")
			}
			return nil
		},
	}
}

// supervised calls run with an environment in which members report their state to the probe port
// and to systemd.
func supervised(ctx context.Context, c *config.Config, env member.Env, run func(context.Context, *config.Config, member.Env) error) error {
	probes, err := probe.Listen(ctx, c, env)
	if err != nil {
		return member.Advise(err)
	}
	env.Started = probes.Follow
	if c.Cluster.Listed() {
		// The member may be waiting for hosts that are started only after `systemctl start` returns.
		env.Waiting = func(reason string) {
			cmdutil.NotifySystemd("READY=1\nSTATUS=" + statusLine(reason))
		}
	}
	return errors.Join(run(ctx, c, env), probes.Close())
}

// statusLine returns reason as one line that fits into a notification. systemd would read a second
// line as another variable, and discards a message of more than 4096 bytes.
func statusLine(reason string) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(reason, " "), func(r rune) bool { return !unicode.IsPrint(r) })
	return fmt.Sprintf("%.1000s", strings.Join(words, " "))
}
