package archtest

// deterministic lists the packages that use no clock, randomness, goroutines, files or network.
var deterministic = []string{"internal/store/k8sencrypt", "internal/store/state", "internal/store/catalog", "internal/store/access", "internal/store/mvcc", "internal/base/ascii", "internal/base/ordered", "internal/security/policy", "internal/base/fault", "internal/base/limits", "internal/base/wire"}

// bannedInDeterministic lists the imports that would make a package nondeterministic.
var bannedInDeterministic = []string{"time", "math/rand", "math/rand/v2", "crypto/rand", "os", "net", "net/http", "log", "log/slog", "sync/errgroup"}

// selectorRule bans pkg.name outside the listed packages.
type selectorRule struct {
	pkgPath string // import path of the qualifier; empty matches any expression
	names   []string
	via     []string // packages that are exempt
	tests   bool     // whether the rule also applies to test files
	reason  string
}

// memberParts are the packages from which a member is assembled.
var memberParts = []string{
	"internal/server/node", "internal/server/cfsslport", "internal/server/deployment", "internal/server/failover", "internal/server/health", "internal/server/hostadmin",
	"internal/server/joining", "internal/server/memberagent", "internal/server/membercert", "internal/server/memberkeys", "internal/server/rebuild",
}

var selectors = []selectorRule{
	{"", []string{"PeerCertificates", "VerifiedChains"}, []string{"internal/security/authn"}, false, "verification lives in authn alone"},
	{"crypto/tls", []string{"Config"}, []string{"internal/security/authn", "internal/clients/loadgen"}, false, "authn is the only builder of tls.Config"},
	{"holdfast.dev/holdfast/internal/security/policy", []string{"NewAnonymous", "NewPasswordClient", "NewHolder", "NewMember"}, []string{"internal/security/authn", "internal/server/subjects"}, false, "only authn creates principals for callers; subjects passes its principals only to policy.Decide"},
	{"holdfast.dev/holdfast/internal/security/policy", []string{"NewSystem"}, []string{"internal/store/core", "internal/server/node", "internal/server/member", "internal/server/consulagent"}, false, "only background tasks of a member or an agent act as the system"},
	{"holdfast.dev/holdfast/internal/server/member", []string{"Self"}, memberParts, false, "only the parts of a member act as that member"},
	{"runtime/pprof", []string{"Do", "Labels", "WithLabels"}, nil, false, "labels appear in the profiles of a support bundle, which must contain no user data"},
	{"encoding/pem", []string{"Decode"}, nil, false, "it skips unreadable blocks: internal/security/pemfile accounts for every block"},
	{"", []string{"AppendCertsFromPEM"}, nil, false, "it skips unreadable blocks: internal/security/pemfile accounts for every block"},
	{"crypto/tls", []string{"X509KeyPair", "LoadX509KeyPair"}, []string{"internal/security/pemfile"}, false, "they skip unreadable blocks: pemfile.KeyPair does not"},
	{"crypto/x509", []string{"ParseCertificate", "ParseCertificates"}, []string{"internal/security/pemfile"}, false, "what they accept depends on the Go version: use pemfile.ParseCertificate"},
	{"time", []string{"Sleep"}, []string{"internal/store/storage"}, true, "wait for a condition instead; storage sleeps only to pace compactions"},
	{"os", []string{"CreateTemp"}, []string{"internal/base/atomicfile", "internal/etcd/etcdimport"}, false, "replace files with base/atomicfile; etcdimport only needs scratch space"},
	{"math/rand", []string{"*"}, nil, false, "math/rand/v2 with an injected source, or crypto/rand"},
}

// These are the size limits that CONTRIBUTING.md describes.
const (
	maxFileLines     = 800
	maxInterfaceSize = 5
)
