package cli

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// refusesEmpty lists the flags that refuse an empty value on every command that emptyMeans omits.
var refusesEmpty = strings.Fields(`
	action actor admin-key admin-socket advertise-host allow-key as at audience audit-to backup-to by
	ca cacert cert cert-ttl chain checkpoint claim client-ca client-cert client-key clients cluster
	code-file code-out config confirm context copy crl crl-ttl crl-url csr csr-out data-dir datacenter
	dir docker domain encryption-etcd-prefix encryption-provider-config endpoints exact-key exclude
	expiring field file forget format from group history host hosts identity issued issuer-url key keys
	keyspace kind lease listen listen-cfssl listen-client listen-peer log-format log-level made-by max-ttl
	member min-hash mode name network new-key ocsp-url oidc-ca oidc-issuer oidc-jwks oidc-token-file
	origin out outcome output owner password-file peer-urls permit pki-url policy prefix profile
	profiles proof reason recipient recovery-file renew-before renew-grace resolver role root root-out
	rules san seal-kek search secret section service session set signed-by since sort status stored
	subject tls-min-version to token-file truststore ttl until url user wal-dir`)

// emptyMeans states why an empty value opens no access. A key is a flag, or a command and its flag.
// "server" stands for all commands that have the flags of a member.
var emptyMeans = map[string]string{
	"listen-consul":    "no listener",
	"listen-dns":       "no listener",
	"listen-gossip":    "no listener",
	"listen-metrics":   "no listener",
	"listen-pki":       "no listener",
	"listen-probe":     "no listener",
	"listen-public":    "no listener",
	"metrics":          "no listener",
	"tracing-endpoint": "no tracing",
	"admin-group":      "no group is admin",
	"reload":           "no command",
	"reload-shell":     "no command",
	"accept":           "no finding is accepted",
	"ignore":           "no problem is ignored",

	"server --advertise-host": "the default",
	"server --datacenter":     "the default",
	"server --domain":         "the default",
	"server --peers":          "the default",
	"server --skip-entry":     "the default",
	"join":                    "an empty member refuses to start",
	"join-file":               "an empty member refuses to start",

	"top --prefix":  "the caller measures all keys",
	"undo --prefix": "see TestEmptyUndoPrefixIsRefused",

	"etcd-ro":      "see TestEmptyPermissionIsRefused",
	"etcd-rw":      "see TestEmptyPermissionIsRefused",
	"consul-kv-ro": "see TestEmptyPermissionIsRefused",
	"consul-kv-rw": "see TestEmptyPermissionIsRefused",
}

func emptyIsMeaningful(cmd *cobra.Command, flag string) bool {
	path := pathOf(cmd)
	if cmd.Flags().Lookup("listen-client") != nil {
		path = "server"
	}
	return emptyMeans[flag] != "" || emptyMeans[path+" --"+flag] != ""
}

// TestEveryFlagHandlesAnEmptyValue parses each flag of each command with an empty value. The commands
// etcd, ctl and consul have the flags of other programs, and parse them themselves.
func TestEveryFlagHandlesAnEmptyValue(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newRoot("")) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			name := f.Name
			if original := cmdutil.AliasedFlag(f); original != "" {
				name = original
			}
			isText := strings.HasPrefix(f.Value.Type(), "string")
			if emptyIsMeaningful(cmd, name) {
				if err := cmd.Flags().Set(f.Name, ""); err != nil {
					t.Errorf("%s refuses an empty --%s: %v", cmd.CommandPath(), f.Name, err)
				}
				return
			}
			if isText && !slices.Contains(refusesEmpty, name) {
				t.Errorf("%s --%s is not classified; add it to refusesEmpty or emptyMeans", cmd.CommandPath(), name)
			}

			values := []string{"", " "}
			if f.Value.Type() == "stringSlice" {
				values = append(values, ",", "a,", ",a")
			}
			for _, value := range values {
				if cmd.Flags().Set(f.Name, value) == nil {
					t.Errorf("%s accepts --%s %q", cmd.CommandPath(), f.Name, value)
				}
			}
		})
	}
}

// refusal returns the usage error of a command line that is refused before it reaches a cluster.
func refusal(t *testing.T, args ...string) string {
	t.Helper()
	root := newRoot("")
	root.SetArgs(args)
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)

	err := root.ExecuteContext(t.Context())
	if !errors.Is(err, cmdutil.ErrUsage) {
		t.Fatalf("holdfast %q: got %v, want a usage error", args, err)
	}
	return err.Error()
}

func TestEmptyUndoPrefixIsRefused(t *testing.T) {
	t.Parallel()
	nowhere := "--endpoints=unix://" + t.TempDir() + "/none.sock"
	for _, rest := range [][]string{{""}, {" "}, {"a/", "--prefix", ""}, {"", "--all-keys"}} {
		got := refusal(t, append([]string{"undo", nowhere, "--at", "1", "--yes", "--prefix"}, rest...)...)
		if !strings.Contains(got, "use --all-keys") {
			t.Errorf("--prefix %q: got %q, want the flag for all keys", rest, got)
		}
	}
}

func TestEmptyPermissionIsRefused(t *testing.T) {
	t.Parallel()
	nowhere := "--endpoints=unix://" + t.TempDir() + "/none.sock"
	for _, flag := range []string{"--etcd-ro", "--etcd-rw", "--consul-kv-ro", "--consul-kv-rw"} {
		for _, rest := range [][]string{{""}, {" "}, {"", "--update"}, {"a/", flag, ""}, {"", flag + "-all"}} {
			got := refusal(t, append([]string{"access", "add", "shop", nowhere, flag}, rest...)...)
			if !strings.Contains(got, "use "+flag+"-all") {
				t.Errorf("%s %q: got %q, want the flag for all keys", flag, rest, got)
			}
		}
	}
}

func TestEmptyPartOfAValueIsRefused(t *testing.T) {
	t.Parallel()
	nowhere := "--endpoints=unix://" + t.TempDir() + "/none.sock"
	for _, line := range []string{
		"ca grant web --claim sub=",
		"ca grant web --claim =ci",
		"ca policy web --field organizationName=",
		"ca create web --exclude dns:a.example --exclude=",
	} {
		if got := refusal(t, append(strings.Fields(line), nowhere)...); !strings.Contains(got, "must not be empty") {
			t.Errorf("%s: got %q, want a refusal of the empty value", line, got)
		}
	}
}
