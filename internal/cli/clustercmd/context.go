package clustercmd

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// NewContext returns the command `holdfast context`.
func NewContext() *cobra.Command {
	cmd := &cobra.Command{
		Use: "context", Short: "Select the cluster that commands connect to",
		Long: `Manage client contexts. A context contains the endpoints of a cluster and a
client certificate, or the admin socket of the member on this host. "holdfast
server" writes a context for the user who starts the server. The running server
renews the context's certificate automatically.

Without --context, commands use the current context. The first context that is
written becomes the current context. The current context changes only when you
run "holdfast context use", or when a new server starts on the same addresses.

Contexts are stored in the user's configuration directory ($XDG_CONFIG_HOME or
~/.config). If root has no contexts, commands run by root use the contexts of
the packaged service in ` + contexts.ServiceDir + `.

If a service user has no home directory, the server logs the path of a fallback
directory. To list the contexts in that directory, run:

  XDG_CONFIG_HOME=DIR holdfast context list`,
		Example: `  holdfast context list
  holdfast context use 6451`,
	}
	cmd.AddCommand(newContextList(), newContextUse(), newContextRemove(), newContextRemoveKey())
	return cmd
}

// contextInfo is one context in the output of `holdfast context list`.
type contextInfo struct {
	Name      string    `json:"name"`
	Current   bool      `json:"current"`
	Endpoints []string  `json:"endpoints"`
	Until     time.Time `json:"until,omitzero"`   // expiry of the client certificate
	Socket    bool      `json:"socket,omitempty"` // the context uses an admin socket instead of a key
}

func newContextList() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use: "list", Short: "List the client contexts", Args: cobra.NoArgs,
		Example: "  holdfast context list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			f, err := cmdutil.VisibleContexts(cmdutil.ContextDirs())
			if err != nil {
				return err
			}
			list := []contextInfo{}
			for _, c := range f.Contexts {
				list = append(list, contextInfo{Name: c.Name, Current: c.Name == f.Current, Endpoints: c.Endpoints, Until: certificateExpiry(c.CertFile), Socket: c.Local()})
			}
			warnOverridden(cmd.ErrOrStderr())
			return printContexts(cmd.OutOrStdout(), list, output)
		},
	}
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

func printContexts(w io.Writer, list []contextInfo, output string) error {
	if output == "json" {
		return cmdutil.PrintJSON(w, list)
	}
	if len(list) == 0 {
		_, err := fmt.Fprintln(w, "no client contexts found; `holdfast server` writes a context for the user who starts it")
		return err
	}
	tw := cmdutil.NewTable(w)
	tw.Printf("CURRENT\tNAME\tCERTIFICATE EXPIRES\tENDPOINTS\n")
	for _, c := range list {
		current, until := "", "cannot be read"
		if c.Current {
			current = "*"
		}
		if c.Socket {
			until = "none (admin socket)"
		}
		if !c.Until.IsZero() {
			until = c.Until.Local().Format("2006-01-02 15:04")
		}
		tw.Printf("%s\t%s\t%s\t%s\n", current, c.Name, until, strings.Join(c.Endpoints, ","))
	}
	return tw.Flush()
}

// certificateExpiry returns the expiry time of the first certificate in file, or the zero time if
// no certificate can be read.
func certificateExpiry(file string) (end time.Time) {
	data, err := userfile.ReadFile(file, pemfile.MaxSize)
	if err != nil {
		return end
	}
	if certificates, err := certs.ParseCertificates(data); err == nil && len(certificates) > 0 {
		end = certificates[0].NotAfter
	}
	return end
}

func newContextUse() *cobra.Command {
	cmd := &cobra.Command{
		Use: "use NAME", Short: "Set the current context by name or name prefix", Args: cobra.ExactArgs(1),
		Example: "  holdfast context use 6451",
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeContext(cmd, args[0], contexts.Use, "%s is the current context: %s\n")
		},
	}
	cmdutil.AddResultFlag(cmd)
	return cmd
}

func newContextRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use: "remove NAME", Short: "Remove a context and its certificate", Args: cobra.ExactArgs(1),
		Long: `Remove a context, including its certificate and key, from this host. The
certificate remains valid until it expires or you revoke it with
"holdfast cert revoke". If a server is running as the current user, the server
recreates its context within one minute.`,
		Example: "  holdfast context remove 6451068f441d1f91",
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeContext(cmd, args[0], contexts.Remove, "removed context %s (endpoints: %s)\n")
		},
	}
	cmdutil.AddResultFlag(cmd)
	return cmd
}

// warnOverridden names the variables that keep commands from using the current context.
func warnOverridden(w io.Writer) {
	for _, name := range []string{cmdutil.EndpointsVariable, "ETCDCTL_ENDPOINTS"} {
		if os.Getenv(name) != "" {
			fmt.Fprintf(w, "warning: %s is set and overrides the current context; unset it, or pass --context\n", name)
		}
	}
}

func changeContext(cmd *cobra.Command, name string, change func(dir, name string) (contexts.Context, error), done string) error {
	if name == "" {
		return cmdutil.UsageError(fmt.Errorf("the context name is empty; run holdfast context list to see the names"))
	}
	dir, err := contexts.UserDir()
	if err != nil {
		return err
	}
	before, _ := contexts.Load(dir) // change reports the error
	c, err := change(dir, name)
	if err != nil {
		return cmdutil.ExplainServiceContext(err, name, cmdutil.ContextDirs())
	}
	if now, err := contexts.Load(dir); err == nil && now.Current != "" && now.Current != before.Current && now.Current != c.Name {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s is now the current context\n", now.Current)
	}
	warnOverridden(cmd.ErrOrStderr())
	return cmdutil.PrintResult(cmd, map[string]any{"name": c.Name, "endpoints": c.Endpoints}, done, c.Name, strings.Join(c.Endpoints, ","))
}
