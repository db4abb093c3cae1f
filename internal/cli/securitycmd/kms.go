package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/kmsapi"
	"holdfast.dev/holdfast/internal/server/logs"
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
		Use: "kms --listen unix:///PATH --identity DIR", Short: "Run the Kubernetes KMS v2 plugin, and manage its keys",
		Long: `Run a Kubernetes KMS v2 plugin on a Unix socket. The keys are stored on the
members, where they are replicated and encrypted at rest. The plugin does not
store keys and forwards each request over mutual TLS. Add the socket to the
EncryptionConfiguration of kube-apiserver:

  providers:
    - kms:
        apiVersion: v2
        name: holdfast
        endpoint: unix:///run/holdfast/kms.sock

First, use an admin's client context to create an identity, which is a
certificate that is authorized only for KMS operations. The plugin renews the
certificate, and automatically follows membership changes, CA rotations and
failovers. The package includes the systemd unit holdfast-kms.service.

Only the socket's owner and root can connect. The plugin does not replace a
socket that is in use by another process. unix:///@NAME selects the Linux
abstract socket namespace, where connections from other users are also rejected.`,
		Args: cobra.NoArgs,
		Example: `  holdfast kms enroll control-plane-1 --out /etc/holdfast/kms
  holdfast kms --listen unix:///run/holdfast/kms.sock \
      --identity /etc/holdfast/kms`,
		RunE: func(cmd *cobra.Command, _ []string) error { return runKMS(cmd, &f) },
	}
	cmd.Flags().StringVar(&f.listen, "listen", "", "socket to listen on: unix:///PATH or unix:///@NAME")
	cmd.Flags().StringVar(&f.identity, "identity", "", "identity `directory` created by \"holdfast kms enroll\" (instead of --context, --client-cert and related flags)")
	f.AddFlags(cmd)
	cmd.AddCommand(newKMSEnroll(), newKMSStatus(), newKMSKeys(), newKMSDisable(), newKMSEnable())
	return cmd
}

func runKMS(cmd *cobra.Command, f *kmsFlags) error {
	cmdutil.SurviveHangup()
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
		return cmdutil.UsageError(errors.New("no member to connect to: specify --identity, a client context or --endpoints"))
	}
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()
	log := logs.NewText(cmdutil.LogOutput(cmd.ErrOrStderr()))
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
		log.Warn("the cluster is not responding yet; Status reports an error until it responds", "error", err)
	} else {
		log.Info("using the current key", "id", s.KeyID)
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

// resolve returns the client context for the identity directory, or the result of Target.Resolve if
// --identity is not set.
func (f *kmsFlags) resolve() (contexts.Context, error) {
	if f.identity == "" {
		return f.Target.Resolve()
	}
	if f.Context != "" || f.CAFile != "" || f.CertFile != "" || f.KeyFile != "" {
		return contexts.Context{}, cmdutil.UsageError(errors.New("--identity cannot be combined with --context, --cacert, --client-cert or --client-key"))
	}
	data, err := userfile.ReadConfig(filepath.Join(f.identity, endpointsFile))
	if err != nil {
		return contexts.Context{}, cmdutil.WithHint(fmt.Errorf("--identity: %w", err), "to create an identity, run as an admin: holdfast kms enroll NAME --out "+f.identity)
	}
	certAndKey := filepath.Join(f.identity, identityFile)
	c := contexts.Context{Endpoints: strings.Fields(string(data)), CAFile: filepath.Join(f.identity, caFile), CertFile: certAndKey, KeyFile: certAndKey}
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
		Long: `Create an identity for the KMS plugin. The command generates a private key on
this host, requests a certificate with the kms role, and writes identity.pem,
ca.pem, endpoints and renew.yaml to DIR (mode 0700).

The certificate is authorized only for KMS operations and its own renewal. The
command requires an admin's client context.`,
		Example: "  holdfast kms enroll control-plane-1 --out /etc/holdfast/kms",
		RunE: func(cmd *cobra.Command, args []string) error {
			if out == "" {
				return cmdutil.UsageError(errors.New("--out is required"))
			}
			pending, err := cmdutil.CreateFiles(out, true, 0o600, identityFile)
			if errors.Is(err, cmdutil.ErrFileExists) {
				if why := checkIdentity(cmd.Context(), &t, args[0], out); why != nil {
					return cmdutil.NotKept(err, why)
				}
				return cmdutil.PrintResult(cmd, map[string]string{"name": args[0], "directory": out}, "%s is already enrolled; nothing was changed\n", args[0])
			}
			if err != nil {
				return err
			}
			defer pending.Discard()
			key, csr, err := newKeyAndCSR(args[0])
			if err != nil {
				return err
			}
			answer, err := api.EnrollKMS.Call(cmd.Context(), &t, pkitypes.EnrolRequest{Name: args[0], CSR: csr})
			if err != nil {
				return err
			}
			if err := errors.Join(writeIdentity(out, key, answer), pending.Keep()); err != nil {
				return cmdutil.UnwrittenCertificate(err, "kms", "--name "+args[0])
			}
			return cmdutil.PrintResult(cmd, map[string]string{"name": args[0], "directory": out}, "enrolled %s; to start the plugin, run: holdfast kms --listen unix:///PATH --identity %s\n", args[0], out)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	cmd.Flags().StringVar(&out, "out", "", "directory to write the identity to")
	cmdutil.PrintableDirectory(cmd, "out")
	return cmd
}

// NewRotateKMS returns the command `holdfast rotate kms`.
func NewRotateKMS() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "kms", Short: "Rotate the KMS key", Args: cobra.NoArgs,
		Long: `Rotate the KMS key. The command creates a new key and activates it on all
members at once. API servers detect the new key within a minute and use it for
new writes. Existing values remain readable.

To retire the previous key, rewrite the objects that use it and then run
"holdfast kms disable".`,
		Example: "  holdfast rotate kms",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.RotateKMSKey.Call(cmd.Context(), &t, api.Empty{})
			if err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "current key  %s (number %d)\n", s.KeyID, s.Number)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

func newKMSStatus() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "status", Short: "Show the current KMS key", Args: cobra.NoArgs,
		Example: "  holdfast kms status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.KMSStatus.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "current key  %s (number %d)\ncreated      %s\n", s.KeyID, s.Number, s.Created.Local().Format(time.RFC1123))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}
