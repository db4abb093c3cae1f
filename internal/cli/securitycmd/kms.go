package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/kmsapi"
)

// kmsFlags are the flags of `holdfast kms`.
type kmsFlags struct {
	cmdutil.Target
	listen, identity string
}

// NewKMS returns the command `holdfast kms`.
func NewKMS() *cobra.Command {
	var f kmsFlags
	cmd := &cobra.Command{
		Use: "kms --listen unix:///PATH --identity DIR", Short: "Run the KMS v2 plugin for kube-apiserver, and manage its keys",
		Long: `Serve Kubernetes' KMS v2 protocol on a unix socket. The keys stay on the members, where they are replicated and sealed; this
process has none and forwards each request over mutual TLS. kube-apiserver's configuration contains the socket:

  providers:
    - kms:
        apiVersion: v2
        name: holdfast
        endpoint: unix:///run/holdfast/kms.sock

Before that, create an identity with an admin's client context: a certificate that may only use these keys. The plugin
renews it, and follows new members, CA rotations and failovers. The package has the unit holdfast-kms.service.

Only the socket's owner and root can connect. A socket that another process serves is not replaced. unix:///@NAME is a name in
Linux' abstract namespace; connections of other users are refused there too.`,
		Args: cobra.NoArgs,
		Example: `  holdfast kms enroll control-plane-1 --out /etc/holdfast/kms
  holdfast kms --listen unix:///run/holdfast/kms.sock \
      --identity /etc/holdfast/kms`,
		RunE: func(cmd *cobra.Command, _ []string) error { return runKMS(cmd, &f) },
	}
	cmd.Flags().StringVar(&f.listen, "listen", "", "unix:///PATH or unix:///@NAME")
	cmd.Flags().StringVar(&f.identity, "identity", "", "`directory` that \"holdfast kms enroll\" has created (instead of --context, --cert and similar flags)")
	f.AddFlags(cmd)
	cmd.AddCommand(newKMSEnroll(), newKMSRotate(), newKMSStatus())
	return cmd
}

func runKMS(cmd *cobra.Command, f *kmsFlags) error {
	if f.listen == "" {
		return cmdutil.UsageError(errors.New("--listen is required: unix:///PATH or unix:///@NAME"))
	}
	address, err := kmsapi.ParseSocket(f.listen)
	if err != nil {
		return cmdutil.UsageError(err)
	}
	c, err := f.resolve()
	if err != nil {
		return err
	}
	if len(c.Endpoints) == 0 {
		return cmdutil.UsageError(errors.New("no member to connect to: give --identity, a client context or --endpoints"))
	}
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()
	log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	forward := adminclient.NewKeyClient(cmdutil.ClientOptions(c))
	l, err := kmsapi.Listen(ctx, address)
	if err != nil {
		return err
	}
	plugin := kmsapi.NewPlugin(forward, log)
	served := make(chan error, 1)
	go func() { served <- plugin.Serve(l) }()
	renewed := make(chan struct{})
	go func() {
		defer close(renewed)
		if f.identity != "" {
			identity := &kmsIdentity{KeyClient: forward, dir: f.identity, fixed: f.Endpoints != "", stored: c.Endpoints}
			identity.agent(log).Run(ctx, func() {})
		}
	}()
	log.Info("serving KMS v2", "socket", f.listen, "members", strings.Join(c.Endpoints, ","))
	if s, err := forward.Status(ctx); err != nil {
		log.Warn("the cluster does not answer yet; until then Status reports an error", "error", err)
	} else {
		log.Info("the present key", "id", s.KeyID)
	}
	cmdutil.NotifySystemd("READY=1")
	select {
	case err = <-served:
	case <-ctx.Done():
		cmdutil.NotifySystemd("STOPPING=1")
		plugin.GracefulStop()
		err = <-served
	}
	stop()
	<-renewed
	return err
}

// resolve returns the client context of Target.Resolve, or that of an identity directory.
func (f *kmsFlags) resolve() (contexts.Context, error) {
	if f.identity == "" {
		return f.Target.Resolve()
	}
	if f.Context != "" || f.CAFile != "" || f.CertFile != "" || f.KeyFile != "" {
		return contexts.Context{}, cmdutil.UsageError(errors.New("--identity contains certificates: leave out --context, --cacert, --cert and --key"))
	}
	data, err := userfile.ReadConfig(filepath.Join(f.identity, endpointsFile))
	if err != nil {
		return contexts.Context{}, cmdutil.WithHint(fmt.Errorf("--identity: %w", err), "make one, as an admin: holdfast kms enroll NAME --out "+f.identity)
	}
	pair := filepath.Join(f.identity, identityFile)
	c := contexts.Context{Endpoints: strings.Fields(string(data)), CAFile: filepath.Join(f.identity, caFile), CertFile: pair, KeyFile: pair}
	if f.Endpoints != "" {
		c.Endpoints = strings.Split(f.Endpoints, ",")
	}
	return c, nil
}

func newKMSEnroll() *cobra.Command {
	var t cmdutil.Target
	var out string
	cmd := &cobra.Command{
		Use: "enroll NAME --out DIR", Short: "Create an identity for `holdfast kms`", Args: cobra.ExactArgs(1),
		Long: `Create a key on this host, get a certificate with the role kms for it, and write identity.pem, ca.pem, endpoints and renew.yaml to
DIR (mode 0700). The certificate may only use the key management and renew itself. Needs an admin's client context.`,
		Example: "  holdfast kms enroll control-plane-1 --out /etc/holdfast/kms",
		RunE: func(cmd *cobra.Command, args []string) error {
			if out == "" {
				return cmdutil.UsageError(errors.New("--out is required"))
			}
			place, err := cmdutil.CreateFiles(out, true, 0o600, identityFile)
			if err != nil {
				return err
			}
			defer place.Discard()
			key, csr, err := newRequest(args[0])
			if err != nil {
				return err
			}
			var answer pkitypes.EnrolAnswer
			if err := cmdutil.Call(cmd.Context(), &t, "kms/certificate", pkitypes.EnrolRequest{Name: args[0], CSR: csr}, &answer); err != nil {
				return err
			}
			if err := errors.Join(writeIdentity(out, key, answer), place.Keep()); err != nil {
				return cmdutil.UnwrittenCertificate(err, "kms", "--name "+args[0])
			}
			return cmdutil.PrintResult(cmd, map[string]string{"name": args[0], "directory": out}, "%s may use the keys of this cluster: holdfast kms --listen unix:///PATH --identity %s\n", args[0], out)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	cmd.Flags().StringVar(&out, "out", "", "directory for the files")
	return cmd
}

func newKMSRotate() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "rotate", Short: "Create a new key and make it the present one", Args: cobra.NoArgs,
		Long: `Create a new key and make it the present one, on all members at the same moment. API servers notice it within a minute and use it
for new writes; older values stay readable.`,
		Example: "  holdfast kms rotate",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s pkitypes.KeyStatus
			if err := cmdutil.Call(cmd.Context(), &t, "kms/rotate", struct{}{}, &s); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "present key  %s (number %d)\n", s.KeyID, s.Number)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

func newKMSStatus() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "status", Short: "Show the present key", Args: cobra.NoArgs,
		Example: "  holdfast kms status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s pkitypes.KeyStatus
			if err := cmdutil.Call(cmd.Context(), &t, "kms/status", nil, &s); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "present key  %s (number %d)\ncreated      %s\n", s.KeyID, s.Number, s.Created.Local().Format(time.RFC1123))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}
