package archtest

import (
	"slices"
	"strings"
	"testing"
)

// layers orders the package groups from top to bottom. A package may import its own group and the
// groups of lower layers.
var layers = [][]string{
	{"cmd"}, {"testutil"}, {"cli"}, {"console"}, {"server", "clients"}, {"backup"}, {"pki"}, {"etcd", "consul"},
	{"store"}, {"api"}, {"security"}, {"base"},
}

// hostPrograms run on hosts outside the cluster. They import only each other and the groups below
// the store.
var hostPrograms = []string{
	"clients/certagent", "clients/crlwatch", "clients/dockerauthz", "clients/kmsapi", "clients/proxy", "clients/swarm",
}

// A restrictedImport limits a dependency to the packages that wrap it.
type restrictedImport struct {
	path   string   // the import path, or a prefix of it
	via    []string // the packages that may import it; "/..." includes subpackages
	reason string
}

// restrictedImports is searched in order, and the first match applies.
var restrictedImports = []restrictedImport{
	{"go.etcd.io/raft", []string{"store/replica"}, "only replica depends on the consensus library"},
	{"github.com/cockroachdb/pebble/v2/vfs", []string{"store/storage", "store/storage/storagetest", "security/seal", "store/replica", "store/repair", "server/member", "server/health", "server/datadir", "security/audit", "testutil/fuzztest/onemember", "testutil/clustertest/inprocess", "base/diskspace", "base/faultinject", "cli/..."}, "all durable writes use this interface, so encryption and fault injection can wrap it"},
	{"github.com/cockroachdb/pebble", []string{"store/storage", "security/seal"}, "only storage uses the engine; seal implements its file system interface"},
	{"go.etcd.io/etcd/api", []string{"etcd/etcdapi", "etcd/etcdapi/lockpb", "etcd/etcdimport", "clients/loadgen", "console/backend", "console/keys", "testutil/clustertest/inprocess"}, "etcd's wire types stay in the packages that speak its protocol or read its files"},
	{"go.etcd.io/bbolt", []string{"etcd/etcdimport"}, "it is only used to read etcd's files"},
	{"go.etcd.io/etcd/server", nil, "it registers the same protobuf names as lockpb, so a binary that links both panics at startup"},
	{"go.etcd.io/etcd/etcdctl", []string{"cli/..."}, "etcdctl's commands run in a separate process"},
	{"github.com/hashicorp/serf", []string{"consul/agent"}, "only the agent gossips"},
	{"github.com/hashicorp/go-bexpr", []string{"consul/selector"}, "only selector compiles the expressions of filters and binding rules, with limits"},
	{"go.opentelemetry.io/otel", []string{"server/tracing"}, "only tracing creates spans"},
	{"github.com/hashicorp/go-metrics", []string{"consul/telemetry", "consul/agent"}, "it provides Consul's metric names; the agent only labels the gossip metrics"},
	{"github.com/hashicorp/memberlist", []string{"consul/agent"}, "only the agent gossips"},
	{"github.com/hashicorp/go-msgpack", []string{"consul/consulfile"}, "its decoder trusts declared lengths, so consulfile verifies them first"},
	{"github.com/KimMachineGun/automemlimit/memlimit", []string{"base/memlimit"}, "there is one memory limit"},
	{"github.com/KimMachineGun/automemlimit", nil, "importing it sets GOMEMLIMIT"},
	{"github.com/hashicorp/hcl", []string{"consul/hclparse", "consul/consulconf", "consul/aclrules"}, "HCL is the syntax of Consul's configuration and ACL rules"},
	{"github.com/hashicorp/go-sockaddr", []string{"consul/consulconf"}, "address templates belong to Consul's configuration"},
	{"google.golang.org/grpc", []string{"cli/clustercmd", "etcd/etcdimport", "clients/loadgen", "clients/kmsapi", "etcd/etcdapi", "etcd/etcdapi/lockpb", "security/authn", "server/node", "server/member", "consul/agent", "server/tracing", "server/logs", "security/keyprovider", "testutil/providertest", "console/backend"}, "only protocol servers and clients use gRPC, and authn passes them completed handshakes"},
	{"github.com/go-jose/go-jose", []string{"pki/acme", "security/idtoken", "store/core"}, "only ACME, OIDC and etcd's tokens use JOSE"},
	{"github.com/coreos/go-oidc", []string{"security/idtoken"}, "there is one OIDC verifier"},
	{"github.com/google/go-tpm", []string{"security/keyprovider"}, "only keyprovider sends commands to a TPM"},
	{"github.com/miekg/dns", []string{"consul/dnsapi"}, "only dnsapi speaks DNS"},
	{"golang.org/x/mod", []string{"pki/certlog", "api/pkitypes"}, "only the certificate log uses Merkle trees and signed notes"},
	{"github.com/minio/minio-go", []string{"backup/blobstore"}, "only blobstore speaks S3"},
	{"github.com/aws", []string{"backup/blobstore"}, "the SDK only finds S3 credentials, and blobstore keeps it from instance metadata"},
	{"filippo.io/age", []string{"backup/backupfile", "backup", "cli/..."}, "it encrypts backups; other packages only need the recipient type"},
	{"github.com/cespare/xxhash", []string{"store/state", "store/mvcc"}, "it hashes every log entry, and every key of an assembled state"},
	{"mvdan.cc/sh/v3/syntax", []string{"clients/doctor"}, "doctor parses startup scripts; its Quote is not safe to paste, so use base/shell"},
	{"mvdan.cc/sh/v3/interp", nil, "scripts are never executed"},
	{"text/tabwriter", []string{"cli/cmdutil", "clients/loadgen"}, "cmdutil.Table escapes the names in all tables; loadgen prints only its own figures"},
	{"github.com/spf13/cobra", []string{"cli/..."}, "only cli defines commands"},
}

// local returns the name by which the rules refer to a directory of the module.
func local(dir string) string { return strings.TrimPrefix(dir, "internal/") }

// layerOf returns the group of a package and the index of its layer, or -1 if it has none.
func layerOf(pkg string) (group string, layer int) {
	group, _, _ = strings.Cut(pkg, "/")
	return group, slices.IndexFunc(layers, func(groups []string) bool { return slices.Contains(groups, group) })
}

func mayImport(from, to string) bool {
	fromGroup, fromLayer := layerOf(from)
	toGroup, toLayer := layerOf(to)
	if fromGroup == "console" && toGroup == "server" {
		return false // the console reaches members only through their APIs
	}
	if slices.Contains(hostPrograms, from) {
		_, store := layerOf("store")
		return slices.Contains(hostPrograms, to) || toLayer > store
	}
	if fromGroup == "backup" && toGroup == "pki" {
		return to == "pki/carryover"
	}
	if slices.Contains([]string{"pki/certindex", "pki/certlog", "pki/kmskeys"}, from) && toGroup == "pki" {
		return false // they need only store/caspace
	}
	return fromGroup == toGroup || toLayer > fromLayer && toGroup != "testutil"
}

func TestLayerRule(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{"store/core", "pki/authority", false},
		{"etcd/etcdapi", "consul/agent", false},
		{"consul/agent", "etcd/etcdapi", false},
		{"server/standby", "clients/certagent", false},
		{"backup/restore", "pki/authority", false},
		{"backup/restore", "pki/carryover", true},
		{"pki/kmskeys", "pki/certlog", false},
		{"pki/certindex", "pki/authority", false},
		{"clients/kmsapi", "store/core", false},
		{"clients/kmsapi", "clients/doctor", false},
		{"console/overview", "server/health", false},
		{"cmd/holdfast", "testutil/testkit", false},
		{"clients/kmsapi", "api/pkitypes", true},
		{"store/core", "store/state", true},
		{"server/node", "base/fault", true},
	} {
		if got := mayImport(c.from, c.to); got != c.want {
			t.Errorf("mayImport(%s, %s) = %v, want %v", c.from, c.to, got, c.want)
		}
	}
}

func TestLayers(t *testing.T) {
	t.Parallel()
	for _, s := range load(t).files {
		from := local(s.pkg)
		if _, layer := layerOf(from); layer < 0 {
			t.Errorf("%s is in no package group; see docs/ARCHITECTURE.md", s.name)
			continue
		}
		for p := range s.imports() {
			if to, own := strings.CutPrefix(p, module); own && !s.test && !mayImport(from, local(to)) {
				t.Errorf("%s must not import %s; see docs/ARCHITECTURE.md", s.name, to)
			}
		}
	}
}

func TestRestrictedImports(t *testing.T) {
	t.Parallel()
	for _, s := range load(t).files {
		if s.test {
			continue
		}
		for p := range s.imports() {
			i := slices.IndexFunc(restrictedImports, func(r restrictedImport) bool { return within(p, r.path) })
			if i < 0 {
				continue
			}
			r := restrictedImports[i]
			if !slices.ContainsFunc(r.via, func(via string) bool {
				root, recursive := strings.CutSuffix(via, "/...")
				return local(s.pkg) == via || recursive && within(local(s.pkg), root)
			}) {
				t.Errorf("%s imports %s, which only %v may import: %s", s.name, p, r.via, r.reason)
			}
		}
	}
}

// within reports whether path is root or is below it.
func within(path, root string) bool { return path == root || strings.HasPrefix(path, root+"/") }
