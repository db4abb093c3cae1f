package dockercmd

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// NewSwarm returns the command `holdfast swarm`.
func NewSwarm() *cobra.Command {
	cmd := &cobra.Command{
		Use: "swarm", Short: "Use a Holdfast CA as the external CA of a Docker swarm",
		Long: `Use a CA of this cluster as the external CA of a Docker swarm. The server must
serve the CA with --listen-cfssl.`,
		Example: `  holdfast server --listen-cfssl swarm=https://ca.example.com:8888
  holdfast swarm move swarm --url https://ca.example.com:8888`,
	}
	cmd.AddCommand(newSwarmBootstrap(), newSwarmMove(), newSwarmLeave())
	return cmd
}

func newSwarmBootstrap() *cobra.Command {
	var t cmdutil.Target
	var dir, cluster, endpoint, output string
	cmd := &cobra.Command{
		Use: "bootstrap NAME --url URL", Short: "Prepare an engine to create a swarm with a Holdfast CA", Args: cobra.ExactArgs(1),
		Long: `Prepare a Docker engine to initialize a swarm that uses the specified CA.

By default, "docker swarm init" ignores --external-ca and creates its own CA.
Docker accepts an external CA only if the engine's directory already contains
the certificates of the CA and the first manager. This command writes
swarm-root-ca.crt, swarm-node.crt and swarm-node.key with mode 0600.

Run this command as root on the Docker host before the engine joins a swarm.
Then run the docker command shown in the output.`,
		Example: "  holdfast swarm bootstrap swarm --url https://ca.example.com:8888",
		RunE: func(cmd *cobra.Command, args []string) error {
			if endpoint == "" {
				return cmdutil.UsageError(errors.New("--url is required: specify the URL at which the server serves the CA, as in --listen-cfssl"))
			}
			if !strings.HasPrefix(endpoint, "https://") {
				return cmdutil.UsageError(fmt.Errorf("--url %q: a swarm requires an https URL", endpoint))
			}
			return bootstrapSwarm(cmd, &t, output, args[0], dir, cluster, strings.TrimSuffix(endpoint, "/"))
		},
	}
	f := cmd.Flags()
	f.StringVar(&dir, "dir", "/var/lib/docker/swarm/certificates", "directory of the engine's swarm certificates")
	f.StringVar(&cluster, "cluster", "", "swarm ID of 25 letters and digits (default: random)")
	f.StringVar(&endpoint, "url", "", "URL of the CA, such as https://ca.example.com:8888")
	t.AddFlags(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// swarmID returns a random ID in the format that Swarm uses: 25 base-36 digits.
func swarmID(r io.Reader) (string, error) {
	limit := new(big.Int).Exp(big.NewInt(36), big.NewInt(25), nil)
	n, err := rand.Int(r, limit)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%025s", n.Text(36)), nil
}

// swarmFiles lists the certificate and key files that an engine looks for.
var swarmFiles = [...]string{"swarm-root-ca.crt", "swarm-node.crt", "swarm-node.key"}

// existingManager returns the certificate in dir if it is valid for a manager of the swarm cluster,
// or of any swarm if cluster is empty. It does not read the key, which the engine may have encrypted.
func existingManager(ctx context.Context, t *cmdutil.Target, authority, dir, cluster string) (*x509.Certificate, error) {
	if err := cmdutil.CheckWritten(dir, swarmFiles[:]...); err != nil {
		return nil, err
	}
	text, err := userfile.ReadFile(filepath.Join(dir, swarmFiles[1]), pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	chain, err := certs.ParseCertificates(text)
	if err != nil {
		return nil, err
	}
	if s := chain[0].Subject; len(s.Organization) != 1 || cluster != "" && cluster != s.Organization[0] || !slices.Contains(s.OrganizationalUnit, "swarm-manager") {
		return nil, fmt.Errorf("the existing certificate is for %q", s)
	}
	return chain[0], cmdutil.CheckIssued(ctx, t, authority, chain[0])
}

func bootstrapSwarm(cmd *cobra.Command, t *cmdutil.Target, output, authority, dir, cluster, endpoint string) error {
	files, err := cmdutil.CreateFiles(dir, true, 0o600, swarmFiles[:]...)
	if errors.Is(err, cmdutil.ErrFileExists) {
		leaf, why := existingManager(cmd.Context(), t, authority, dir, cluster)
		if why != nil {
			return cmdutil.NotKept(fmt.Errorf("%w: this engine is or was in a swarm (run docker swarm leave)", err), why)
		}
		cluster = leaf.Subject.Organization[0]
		return cmdutil.PrintResult(cmd, map[string]string{"cluster": cluster, "node": leaf.Subject.CommonName, "directory": dir, "serial": leaf.SerialNumber.Text(16)},
			"%s already holds a manager's certificate for swarm %s; nothing was changed\n", dir, cluster)
	}
	if err != nil {
		return err
	}
	defer files.Discard()
	if cluster == "" {
		if cluster, err = swarmID(rand.Reader); err != nil {
			return err
		}
	}
	node, err := swarmID(rand.Reader)
	if err != nil {
		return err
	}
	src := certs.Source{Now: time.Now(), Rand: rand.Reader}
	key, err := certs.GenerateKey(src.Rand)
	if err != nil {
		return err
	}
	subject := certs.DN{{Name: "organizationName", Value: cluster}, {Name: "organizationalUnitName", Value: "swarm-manager"}, {Name: "commonName", Value: node}}
	csr, err := certs.NewLeafRequest(src, key, subject, []string{"swarm-manager", node, "swarm-ca"})
	if err != nil {
		return err
	}
	encoded, err := certs.EncodeKey(key)
	if err != nil {
		return err
	}
	root, err := api.SwarmRoot.At(authority).Call(cmd.Context(), t, api.None{})
	if err != nil {
		return err
	}
	request := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})
	answer, err := api.Sign.At(authority).Call(cmd.Context(), t, admintypes.SignBody{Profile: "swarm-node", CSR: string(request)})
	if err != nil {
		return err
	}
	chain, err := certs.ParseCertificates([]byte(answer.Certificate))
	if err != nil {
		return fmt.Errorf("invalid response from the server: %w", err)
	}
	if err := files.Write([]byte(root.Root), certs.EncodeCertificates(chain[0]), encoded); err != nil {
		return cmdutil.UnwrittenCertificate(err, authority, answer.Serial)
	}
	if output == "json" {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]string{"cluster": cluster, "node": node, "directory": dir, "serial": answer.Serial})
	}
	fmt.Fprintf(cmd.OutOrStdout(), `wrote %s into %s: swarm %s, first manager %s
next: docker swarm init --external-ca protocol=cfssl,url=%s/api/v1/cfssl/sign
`, strings.Join(swarmFiles[:], ", "), dir, cluster, node, endpoint)
	return nil
}
