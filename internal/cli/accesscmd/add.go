package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// adder holds the flags and the progress of `holdfast access add`.
type adder struct {
	cmd         *cobra.Command
	target      cmdutil.Target
	flags       Shorthand
	request     admintypes.AccessAdd
	dir         string // empty if no credentials are written
	ttl         time.Duration
	noPassword  bool
	consulToken bool

	result addition
	next   []string // what the user can do next
}

// addition is the result of `holdfast access add`.
type addition struct {
	admintypes.AccessAdded
	Directory   string    `json:"directory,omitempty"`
	Written     []string  `json:"written,omitempty"` // the files that this run has created
	Serial      string    `json:"serial,omitempty"`
	Expires     time.Time `json:"expires,omitzero"`
	Renewable   bool      `json:"renewable,omitempty"`
	ConsulToken string    `json:"consulToken,omitempty"` // the ID of the credential, not its secret
}

const addHelp = `Create a subject with the given permissions, issue its certificate, and test the
certificate against the cluster. The --out directory receives these files:

  key.pem      The private key, which is generated on this host.
  cert.pem     The certificate.
  ca.pem       The CA certificate that verifies the members.
  renew.yaml   The settings for "holdfast cert agent DIR".
  env          The environment variables for holdfast, etcdctl and Consul.

With --consul-token, the file consul-token holds a token with which the program
uses the Consul agent on its own host. The token has the subject's Consul
permissions. It expires only if --ttl is less than 30d.

The permissions apply at once, whether or not user authentication is enabled.
Running the command again changes nothing. With another --out directory, or on
another host, it issues another certificate for the same subject. If the subject
exists, for example after "holdfast apply", you can omit the permissions.

To change the permissions, repeat the command with all the permissions that the
subject should have, and add --update. The change applies to all certificates of
the subject, and the command prints the difference.

If certificates, grants or an etcd user already have the name, they would share
the permissions. The command then fails, unless you pass --adopt.

Under "holdfast etcd", the command creates an etcd user and its role instead,
and writes a generated password to the directory. It never enables user
authentication. Consul agents use "holdfast consul acl" instead.`

func newAdd() *cobra.Command {
	var a adder
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Create an identity with permissions and credentials", Args: cobra.ExactArgs(1),
		Long: addHelp,
		Example: `  holdfast access add web --etcd-rw /web/ --consul-kv-ro config/web/ \
      --service web --out web
  holdfast access add monitoring --role operator --out monitoring

  # Replace the permissions of web.
  holdfast access add web --etcd-rw /web/ --etcd-ro /shared/ --update`,
		RunE: func(cmd *cobra.Command, args []string) error {
			a.cmd, a.request.Name = cmd, args[0]
			return a.run()
		},
	}
	f := cmd.Flags()
	a.flags.define(f)
	f.StringVar(&a.dir, "out", "", "`directory` for the credentials (default: NAME; with --update, no credentials are written)")
	cmdutil.DurationVar(f, &a.ttl, "ttl", 0, "lifetime of the certificate, up to 397d; a certificate with less than 30d cannot be renewed (default: 397d, or 30d for the roles admin and standby)")
	f.Lookup("ttl").DefValue = ""
	f.BoolVar(&a.request.Update, "update", false, "replace the permissions of an existing subject")
	f.BoolVar(&a.request.Adopt, "adopt", false, "also give the permissions to existing credentials that have the name")
	f.BoolVar(&a.noPassword, "no-password", false, "under \"holdfast etcd\", create a user without a password, for a client certificate whose common name is NAME")
	f.BoolVar(&a.consulToken, "consul-token", false, "also issue a token for use with the local Consul agent")
	addCommonFlags(cmd, &a.target)
	cmdutil.PrintableDirectory(cmd, "out")
	return cmd
}

func (a *adder) run() (err error) {
	if !access.ValidSubjectName(a.request.Name) {
		return cmdutil.UsageError(errors.New("a name has 1 to 64 letters, digits and the characters . _ - @ : and begins with a letter or digit"))
	}
	if a.request.Permissions, err = a.flags.Permissions(a.cmd.ErrOrStderr(), "--"); err != nil {
		return err
	}
	if a.dir == "" && !a.request.Update && !a.noPassword {
		a.dir = a.request.Name
	}
	switch ttl := a.cmd.Flags().Changed("ttl"); {
	case ttl && a.ttl <= 0:
		return cmdutil.UsageError(errors.New("--ttl: expected a duration such as 90d or 36h"))
	case a.noPassword && a.dir != "":
		return cmdutil.UsageError(errors.New("--no-password writes no files; omit --out"))
	case a.consulToken && a.dir == "":
		return cmdutil.UsageError(errors.New("--consul-token writes a file; add --out DIR"))
	case ttl && a.dir == "":
		return cmdutil.UsageError(errors.New("--ttl applies only to a new certificate; add --out DIR"))
	}
	if len(a.request.Lines()) == 0 {
		if err := a.keepPermissions(); err != nil {
			return err
		}
	}
	caller, err := api.ShowSelf.Call(a.cmd.Context(), &a.target, api.None{})
	if err != nil {
		return err
	}
	if caller.Mode == string(config.ModeEtcd) {
		if a.consulToken {
			return cmdutil.UsageError(errors.New("--consul-token applies only under `holdfast server`; omit it"))
		}
		err = a.addUser()
	} else {
		err = a.addSubject()
	}
	if err != nil {
		return err
	}
	a.result.Directory = a.dir
	var text strings.Builder
	a.describe(&text)
	return cmdutil.PrintResult(a.cmd, a.result, "%s", &text)
}

// send sends the request, and stores the response in the result.
func (a *adder) send() error {
	if a.consulToken {
		return a.sendWithToken()
	}
	return a.call()
}

func (a *adder) call() (err error) {
	a.result.AccessAdded, err = api.AddAccess.Call(a.cmd.Context(), &a.target, a.request)
	return err
}

func (a *adder) note(format string, args ...any) {
	fmt.Fprintf(a.cmd.ErrOrStderr(), "note: "+format+"\n", args...)
}

func (a *adder) describe(w io.Writer) {
	r := &a.result
	changed := len(r.Granted)+len(r.Withdrawn) > 0
	switch label := adminLabel(r.EquivalentToAdmin); {
	case r.Created:
		printSection(w, "added "+r.Name+label+" with these permissions", r.Lines())
	case !changed:
		printSection(w, r.Name+label+" already has these permissions", r.Lines())
	default:
		fmt.Fprintf(w, "changed the permissions of %s%s:\n", r.Name, label)
		for _, line := range r.Withdrawn {
			fmt.Fprintln(w, "  - "+line)
		}
		for _, line := range r.Granted {
			fmt.Fprintln(w, "  + "+line)
		}
	}
	printSection(w, "adopted", r.Adopted)
	if len(r.Written) > 0 {
		fmt.Fprintf(w, "wrote %s to %s\n", strings.Join(r.Written, ", "), a.dir)
	}
	if r.Serial != "" {
		verb := "accepts"
		if r.Kind == policy.AgentRole.String() { // no connection was made; see identifyAgent
			verb = "has recorded"
		}
		fmt.Fprintf(w, "the cluster %s the certificate %s, which expires on %s\n", verb, r.Serial, r.Expires.UTC().Format(time.DateOnly))
	}
	if r.ConsulToken != "" {
		fmt.Fprintf(w, "the cluster has recorded the token %s\n", r.ConsulToken)
	}
	printSection(w, "next", a.next)
}
