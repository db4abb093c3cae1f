package archtest

// layer is what one package may import of the house, and why it is where it is.
type layer struct {
	imports []string // packages below internal/ (or "cmd/holdfast") that non-test files may import
	reason  string
}

// house is the import table. A package that is not in it does not exist: add it with its reason.
var house = map[string]layer{
	"cmd/holdfast":                         {[]string{"security/idtoken", "clients/consulclient", "consul/agent", "server/service", "server/gctune", "pki/certlog", "clients/swarm", "pki/acme", "clients/crlwatch", "clients/dockerauthz", "clients/proxy", "clients/doctor", "clients/certagent", "clients/caimport", "store/catalog", "consul/consulfile", "backup", "backup/backupfile", "backup/backupplan", "backup/blobstore", "backup/restore", "base/limits", "security/pemfile", "clients/loadgen", "base/faultinject", "clients/kmsapi", "store/k8sencrypt", "server/node", "server/standby", "server/consulagent", "server/discovery", "server/datadir", "base/config", "consul/consulconf", "etcd/etcdflags", "etcd/etcdimport", "server/logs", "base/contexts", "pki/authority", "server/adminapi", "store/core", "security/seal", "base/fault", "etcd/etcdapi", "security/certs", "security/audit", "store/replica", "store/state", "store/mvcc", "security/authn", "store/storage", "security/policy"}, "the binary: flags, help, exit codes; debug commands open the lower rooms read-only"},
	"internal/server/node":                 {[]string{"security/idtoken", "etcd/etcdimport", "backup/blobstore", "server/tracing", "server/auditexport", "store/repair", "server/bootstrap", "server/peerapi", "backup", "backup/backupfile", "backup/restore", "security/listeners", "server/discovery", "server/datadir", "base/budget", "base/faultinject", "consul/agent", "consul/agentapi", "store/catalog", "consul/consulapi", "consul/dnsapi", "store/k8sencrypt", "base/config", "base/contexts", "etcd/etcdapi", "pki/authority", "server/adminapi", "pki/acme", "pki/pkiapi", "store/core", "store/state", "store/mvcc", "store/storage", "store/replica", "security/seal", "security/authn", "security/audit", "security/certs", "security/policy", "base/fault"}, "one member: the composition root knows every room"},
	"internal/server/standby":              {[]string{"base/faultinject", "server/node", "server/adminapi", "security/authn", "pki/authority", "backup", "security/certs", "clients/certagent", "base/config", "server/datadir", "base/wire", "security/seal", "base/fault"}, "the third program, which becomes a member"},
	"internal/server/consulagent":          {[]string{"base/autopilot", "consul/telemetry", "security/audit", "backup", "server/node", "security/listeners", "server/discovery", "server/datadir", "server/adminapi", "consul/agent", "consul/agentapi", "store/catalog", "consul/consulapi", "consul/dnsapi", "base/config", "store/core", "store/state", "store/replica", "security/authn", "security/certs", "security/policy", "base/fault"}, "the other program, which holds a member where it is a server"},
	"internal/server/tracing":              {[]string{"store/replica", "base/wire", "security/policy", "base/fault"}, "spans of requests: edges, core and replica tell it what happens, by interfaces of their own; replica only for types"},
	"internal/consul/telemetry":            {[]string{"base/config"}, "metrics with Consul's names, for the agent that counts"},
	"internal/server/discovery":            {[]string{"security/listeners", "server/datadir", "server/adminapi", "base/budget", "consul/agent", "store/catalog", "consul/consulapi", "consul/dnsapi", "base/config", "store/core", "security/authn", "security/policy"}, "what a member and a Consul agent serve alike: composition of the edges of discovery"},
	"internal/security/listeners":          {[]string{"security/authn", "base/budget"}, "sockets and the bounds of web servers, for whoever composes a process"},
	"internal/server/bootstrap":            {[]string{"etcd/etcdimport", "server/peerapi", "server/adminapi", "pki/authority", "server/datadir", "base/config", "store/state", "security/authn", "security/certs", "security/policy", "base/fault"}, "what an empty data directory becomes: it asks running members as a client, and knows no log and no core; state only for what a first state holds"},
	"internal/server/peerapi":              {[]string{"base/config", "store/state", "security/authn", "security/policy", "base/fault"}, "an edge between members, both ends: what one without a log asks at a peer URL; state only for the type of a member"},
	"internal/server/datadir":              {[]string{"base/faultinject", "base/config", "base/contexts", "store/mvcc", "store/storage", "store/replica", "security/seal", "security/audit", "base/fault"}, "one data directory, for its member and for commands that look into it without one; mvcc only for how storage splits keys"},
	"internal/base/config":                 {[]string{"base/autopilot", "base/limits"}, "the one strict configuration; a leaf, so that flags, logs and the composition root agree on it"},
	"internal/consul/consulconf":           {[]string{"base/autopilot", "base/config", "consul/agent", "base/fault"}, "Consul's keys and flags, translated into that configuration; agent only for the shape of definitions"},
	"internal/etcd/etcdflags":              {[]string{"base/config"}, "etcd's flags, variables and file, translated into that configuration"},
	"internal/clients/doctor":              {[]string{"security/authn", "base/config", "consul/consulconf", "etcd/etcdflags", "base/contexts", "store/k8sencrypt", "security/pemfile"}, "what is open in files of others: it reads them with the readers that start a member, and knows nothing that runs; authn for the TLS of its client"},
	"internal/server/service":              {[]string{"base/fault"}, "the packaged systemd unit, for commands that root runs; it knows nothing of what the data is"},
	"internal/base/contexts":               {nil, "client contexts of one user; a leaf, so that node writes and the binary reads them"},
	"internal/server/logs":                 {[]string{"base/config"}, "log formats and outputs"},
	"internal/etcd/etcdapi":                {[]string{"etcd/etcdapi/lockpb", "etcd/etcdfile", "base/budget", "base/limits", "base/faultinject", "store/core", "store/watch", "store/state", "store/mvcc", "store/storage", "security/authn", "security/policy", "base/fault"}, "an edge: translates to core; watch, state, mvcc and storage only for the types of core's calls"},
	"internal/etcd/etcdapi/lockpb":         {nil, "generated: messages, services and routes of etcd's Election and Lock"},
	"internal/etcd/etcdfile":               {nil, "pages of bbolt out of rows: standard library only, and nothing of what the rows mean"},
	"internal/consul/agentapi":             {[]string{"base/autopilot", "base/wire", "store/core", "store/catalog", "security/policy", "base/fault"}, "an edge between our own agents: translates to core; its client end answers like core"},
	"internal/consul/consulapi":            {[]string{"base/autopilot", "consul/consulfile", "base/limits", "store/core", "store/state", "store/catalog", "consul/agent", "security/policy", "base/fault"}, "an edge: Consul's HTTP API over core's or agentapi's calls; agent because the agent endpoints are this host's agent's; state only for the type of a copy"},
	"internal/clients/consulclient":        {nil, "locks and watches over Consul's HTTP API: it works with an agent of Consul too"},
	"internal/consul/consulfile":           {[]string{"store/catalog", "base/fault"}, "Consul's snapshots out of operations of the catalog, and back"},
	"internal/consul/dnsapi":               {[]string{"store/core", "store/catalog", "security/policy", "base/fault"}, "an edge: DNS over core's or agentapi's Lookup; core and catalog for the types of that call"},
	"internal/server/adminapi":             {[]string{"security/idtoken", "pki/certlog", "pki/acme", "pki/est", "security/audit", "backup", "pki/authority", "store/core", "store/state", "store/mvcc", "security/policy", "base/fault", "security/certs", "security/authn"}, "an edge: the administration over HTTP, both ends; audit because it sends a member's record; state and mvcc only for types, authn only for the TLS of the client"},
	"internal/pki/acme":                    {[]string{"pki/authority", "store/core", "store/state", "store/mvcc", "store/storage", "security/authn", "security/policy", "base/fault", "security/certs"}, "the ACME server of authorities, with its HTTP and its rows; authn for the TLS of proofs"},
	"internal/security/idtoken":            {[]string{"security/authn", "security/certs", "base/fault"}, "verifies OIDC tokens; authn for the TLS to their issuers"},
	"internal/pki/est":                     {[]string{"pki/authority", "security/authn", "base/fault", "security/certs"}, "the EST server of authorities, which has no rows of its own; authn for the certificate that a client shows"},
	"internal/pki/pkiapi":                  {[]string{"security/certs", "pki/authority", "base/fault"}, "an edge: signed objects over plain HTTP; the authority signs"},
	"internal/pki/authority":               {[]string{"security/idtoken", "pki/certlog", "security/pemfile", "store/core", "store/state", "store/mvcc", "store/storage", "security/policy", "base/fault", "security/certs"}, "the certificate authority over core's calls: no HTTP, so that it is tested without sockets"},
	"internal/backup":                      {[]string{"security/certs", "base/wire", "security/seal", "backup/backupfile", "backup/backupplan", "backup/blobstore", "store/core", "store/state", "store/mvcc", "store/storage", "store/replica", "security/policy", "base/fault"}, "a capability over core's calls, as authority is; replica for the type of what it copies"},
	"internal/backup/backupplan":           {[]string{"backup/backupfile", "backup/blobstore", "base/fault"}, "what can be restored from a destination: no cluster, no key"},
	"internal/backup/backupfile":           {[]string{"base/limits", "security/seal", "base/fault"}, "the format of backups: no cluster, no place"},
	"internal/pki/certlog":                 {[]string{"store/core", "store/state", "store/mvcc", "store/storage", "security/policy", "base/fault"}, "the log of certificates, both ends: it follows the authority's records, and knows nothing of how they come about"},
	"internal/backup/blobstore":            {[]string{"base/faultinject", "security/authn", "base/fault"}, "files by name in a directory or in S3; authn for the TLS of its client"},
	"internal/backup/blobstore/s3test":     {nil, "an S3 server for tests"},
	"internal/backup/restore":              {[]string{"base/faultinject", "pki/authority", "security/certs", "backup", "backup/backupplan", "backup/backupfile", "backup/blobstore", "store/state", "store/mvcc", "store/storage", "security/seal", "security/policy", "base/fault"}, "a state out of backup files, without a member; backup, authority and ca for the rows that only move forward"},
	"internal/clients/caimport":            {[]string{"pki/authority", "backup/backupfile", "security/pemfile", "security/certs"}, "an authority out of the files of openssl ca, PKCS #12 or a copy, without a cluster; authority only for types"},
	"internal/etcd/etcdimport":             {[]string{"store/state", "store/mvcc", "store/storage", "base/fault"}, "a state out of what etcd has kept, without a member: a client and a reader of etcd's files"},
	"internal/store/core":                  {[]string{"base/autopilot", "security/pemfile", "base/limits", "base/faultinject", "store/k8sencrypt", "store/catalog", "store/watch", "store/state", "store/mvcc", "store/storage", "store/replica", "security/policy", "base/fault", "security/audit", "security/seal"}, "the only way in; replica only for its types: node wires the two"},
	"internal/store/watch":                 {[]string{"base/faultinject", "store/mvcc", "store/storage", "security/policy", "base/fault"}, "changes of a space for those who wait for them: what it asks of core is an interface of its own, so that it is tested without one"},
	"internal/store/state":                 {[]string{"base/wire", "base/limits", "base/faultinject", "store/k8sencrypt", "store/catalog", "store/mvcc", "store/storage", "security/policy", "base/fault", "security/certs"}, "the deterministic machine"},
	"internal/base/autopilot":              {[]string{"base/fault"}, "the membership policy of Consul's servers: pure decisions, which core carries out"},
	"internal/store/catalog":               {[]string{"base/wire", "base/ordered", "store/mvcc", "store/storage", "base/fault"}, "nodes, services, checks, sessions and Consul's pairs over mvcc: pure decisions, state carries them"},
	"internal/store/k8sencrypt":            {[]string{"base/fault"}, "Kubernetes' EncryptionConfiguration: pure functions, randomness injected"},
	"internal/clients/certagent":           {[]string{"server/adminapi", "security/authn", "pki/authority", "security/pemfile", "security/certs", "base/fault"}, "the program that keeps certificates fresh on a host: a client of the public port; authority only for types"},
	"internal/clients/crlwatch":            {[]string{"server/adminapi", "pki/authority", "security/certs", "security/policy", "base/fault"}, "what authorities have revoked, for programs on hosts outside the cluster: a client of the public port; authority only for types"},
	"internal/clients/dockerauthz":         {[]string{"security/certs", "base/fault"}, "an edge: Docker's protocol for authorization plugins; who is revoked it is told"},
	"internal/clients/swarm":               {[]string{"security/certs", "base/fault"}, "a client of Docker Engine: which CA a swarm has"},
	"internal/clients/proxy":               {[]string{"security/authn", "security/listeners", "security/policy", "base/fault"}, "connections that authn let in, on their way to a local socket; what is revoked and what is allowed it is told"},
	"internal/clients/kmsapi":              {[]string{"pki/authority", "security/policy", "base/fault"}, "an edge: Kubernetes' KMS v2; authority for the types of what it asks members"},
	"internal/base/ordered":                {nil, "standard library only: values in order while they come in any order"},
	"internal/store/mvcc":                  {[]string{"base/ordered", "store/storage", "base/fault"}, "revisioned keyspace over storage"},
	"internal/security/certs":              {[]string{"security/pemfile", "security/policy", "base/fault"}, "pure functions over crypto.Signer; policy only for the names of roles and certificates"},
	"internal/security/pemfile":            {nil, "the one reader of PEM: a leaf, since every room that takes certificates or keys asks it"},
	"internal/base/userfile":               {nil, "the front end for what users write; a leaf that every package may import"},
	"internal/security/policy":             {nil, "standard library only"},
	"internal/base/fault":                  {nil, "standard library only; every layer may use it"},
	"internal/base/budget":                 {nil, "memory of large answers: standard library only, so that each edge may ask for it"},
	"internal/base/wait":                   {nil, "a pause that a context ends: standard library only, and every package may import it"},
	"internal/server/gctune":               {nil, "the pace of the garbage collector: standard library only, for the programs that serve"},
	"internal/base/wire":                   {nil, "the one cursor over binary fields: standard library only"},
	"internal/base/limits":                 {nil, "sizes that must fit each other in rooms that do not know each other: constants and arithmetic only"},
	"internal/store/storage":               {[]string{"base/fault"}, "ordered durable bytes; the file system is injected, so seal is not imported: its refusals are known by their fault"},
	"internal/store/storage/storagetest":   {[]string{"store/storage"}, "storage's contract, run over every file system"},
	"internal/store/replica":               {[]string{"base/wire", "base/limits", "base/faultinject", "store/storage", "security/seal", "security/policy", "base/fault"}, "one raft member; its machine is an interface that core implements"},
	"internal/store/repair":                {[]string{"store/replica", "store/state", "store/mvcc", "store/storage", "security/seal", "base/fault"}, "what a member does about a damaged state: node and the simulation of clusters share it; mvcc only for how storage splits keys"},
	"internal/security/seal":               {[]string{"base/limits", "base/fault"}, "keys, sealed formats, encrypting file system"},
	"internal/security/authn":              {[]string{"security/pemfile", "security/policy", "base/fault", "security/certs"}, "socket to principal"},
	"internal/security/audit":              {[]string{"security/seal", "security/policy", "base/fault"}, "the append-only record"},
	"internal/server/auditexport":          {[]string{"security/audit", "base/config", "security/authn"}, "the record on its way to other places: a client, with authn's TLS; config for the type of a place"},
	"internal/consul/agent":                {[]string{"store/core", "store/catalog", "security/policy", "base/fault"}, "one agent's services, checks and gossip; core only for the types of the directory, which core and agentapi's client are"},
	"internal/testutil/archtest":           {nil, "this table"},
	"internal/base/faultinject":            {nil, "what a laboratory build does differently: planted bugs, a clock that can be stepped, and kills at each change of a file; nothing in any other build"},
	"internal/testutil/testkit":            {nil, "tests only: a log, free ports, waiting for the real world"},
	"internal/testutil/fuzztest":           {[]string{"base/fault"}, "tests only: what fuzz targets ask of every decoder"},
	"internal/testutil/fuzztest/onemember": {[]string{"store/core", "store/state", "store/mvcc", "store/storage", "store/replica", "security/audit"}, "tests only: a core over a log that commits at once, for the fuzz targets of the edges"},
	"internal/clients/loadgen":             {[]string{"base/limits", "base/fault", "security/pemfile"}, "the load that `holdfast bench` puts on an etcd v3 endpoint, and what it measures: a client, not a part of the server"},
}

// door names the packages that may import a module or package; everybody else goes through them.
type door struct {
	path   string // import path or prefix of it
	via    []string
	reason string
}

var doors = []door{
	{"go.etcd.io/raft", []string{"internal/store/replica"}, "consensus has one door"},
	{"github.com/cockroachdb/pebble/v2/vfs", []string{"internal/store/storage", "internal/store/storage/storagetest", "internal/security/seal", "internal/store/replica", "internal/store/repair", "internal/server/node", "internal/server/datadir", "internal/security/audit", "internal/testutil/fuzztest/onemember", "internal/base/faultinject", "cmd/holdfast"}, "the file system seam: everything durable goes through it, so that crash, fault and encryption are wrappers"},
	{"github.com/cockroachdb/pebble", []string{"internal/store/storage", "internal/security/seal"}, "ordered storage has one door; seal speaks pebble's file system interface"},
	{"go.etcd.io/etcd/api", []string{"internal/etcd/etcdapi", "internal/etcd/etcdapi/lockpb", "internal/etcd/etcdimport", "internal/clients/loadgen"}, "etcd's wire types stay at the edge, and with who reads etcd's files"},
	{"go.etcd.io/bbolt", []string{"internal/etcd/etcdimport"}, "only etcd's files are read with it"},
	{"go.etcd.io/etcd/server", nil, "its messages of Election and Lock are registered under the names of our own: a process that links both panics at the start"},
	{"go.etcd.io/etcd/etcdctl", []string{"cmd/holdfast"}, "etcdctl's tree runs in a process of its own"},
	{"github.com/hashicorp/serf", []string{"internal/consul/agent"}, "gossip has one door"},
	{"github.com/hashicorp/go-bexpr", []string{"internal/consul/consulapi"}, "filters are of Consul's HTTP API"},
	{"go.opentelemetry.io/otel", []string{"internal/server/tracing"}, "traces have one door"},
	{"github.com/hashicorp/go-metrics", []string{"internal/consul/telemetry", "internal/consul/agent"}, "metrics with Consul's names; the agent only labels those of the gossip library"},
	{"github.com/hashicorp/memberlist", []string{"internal/consul/agent"}, "gossip has one door"},
	{"github.com/hashicorp/hcl", []string{"internal/consul/consulconf"}, "HCL is how Consul's users write their files"},
	{"github.com/hashicorp/go-sockaddr", []string{"internal/consul/consulconf"}, "address templates are of Consul's keys"},
	{"google.golang.org/grpc", []string{"internal/etcd/etcdimport", "internal/clients/loadgen", "internal/clients/kmsapi", "internal/etcd/etcdapi", "internal/etcd/etcdapi/lockpb", "internal/security/authn", "internal/server/node", "internal/consul/agent", "internal/server/tracing"}, "gRPC is an edge's business; authn hands it finished handshakes; an agent's grpc checks are clients; who copies a running etcd reads the codes of its errors"},
	{"github.com/go-jose/go-jose", []string{"internal/pki/acme", "internal/security/idtoken"}, "signed JSON is ACME's and OIDC's"},
	{"github.com/coreos/go-oidc", []string{"internal/security/idtoken"}, "OIDC has one verifier"},
	{"github.com/miekg/dns", []string{"internal/consul/dnsapi"}, "DNS is one edge's business"},
	{"golang.org/x/mod", []string{"internal/pki/certlog"}, "Merkle trees and signed notes have one door"},
	{"github.com/minio/minio-go", []string{"internal/backup/blobstore"}, "S3 has one door"},
	{"filippo.io/age", []string{"internal/backup/backupfile", "internal/backup", "cmd/holdfast"}, "the format of backups; others only for the type of a recipient"},
	{"github.com/cespare/xxhash", []string{"internal/store/state"}, "the digest of the history, on the path of every write"},
	{"mvdan.cc/sh/v3/syntax", []string{"internal/clients/doctor"}, "doctor reads the scripts that start other programs"},
	{"mvdan.cc/sh/v3/interp", nil, "no script is ever run"},
	{"github.com/spf13/cobra", []string{"cmd/holdfast"}, "commands live in the binary"},
}

// deterministic packages: no clock, randomness, goroutine, file or network.
var deterministic = []string{"internal/store/k8sencrypt", "internal/store/state", "internal/store/catalog", "internal/store/mvcc", "internal/base/ordered", "internal/security/policy", "internal/base/fault", "internal/base/limits", "internal/base/wire"}

// bannedInDeterministic lists imports that would let the outside in.
var bannedInDeterministic = []string{"time", "math/rand", "math/rand/v2", "crypto/rand", "os", "net", "net/http", "log", "log/slog", "sync/errgroup"}

// selectorRule bans pkg.name outside the listed packages.
type selectorRule struct {
	pkgPath string // import path that the selector's qualifier stands for; empty: any expression
	names   []string
	via     []string // packages that may
	tests   bool     // the rule binds _test.go files too
	reason  string
}

var selectors = []selectorRule{
	{"", []string{"PeerCertificates", "VerifiedChains"}, []string{"internal/security/authn"}, false, "verification lives in authn alone"},
	{"crypto/tls", []string{"Config"}, []string{"internal/security/authn", "internal/clients/loadgen"}, false, "authn is the only builder of tls.Config"},
	{"holdfast.dev/holdfast/internal/security/policy", []string{"NewAnonymous", "NewHolder", "NewMember"}, []string{"internal/security/authn"}, false, "only authn makes a principal of somebody else"},
	{"holdfast.dev/holdfast/internal/security/policy", []string{"NewSystem"}, []string{"internal/store/core", "internal/server/node", "internal/server/consulagent"}, false, "the clockwork is core's, and of who runs a member or an agent"},
	{"encoding/pem", []string{"Decode"}, nil, false, "it passes over what it cannot read: internal/security/pemfile accounts for every block"},
	{"", []string{"AppendCertsFromPEM"}, nil, false, "it passes over what it cannot read: internal/security/pemfile accounts for every block"},
	{"crypto/tls", []string{"X509KeyPair", "LoadX509KeyPair"}, []string{"internal/security/pemfile"}, false, "they pass over blocks that cannot be read: pemfile.KeyPair does not"},
	{"time", []string{"Sleep"}, []string{"internal/store/storage"}, true, "wait on a condition; a sleep is a race with a date. Storage's compactions wait for nothing: they rest"},
	{"math/rand", []string{"*"}, nil, false, "math/rand/v2 with an injected source, or crypto/rand"},
}

// limits are the hard numbers; the goals (500 lines a file, 100 a function) are in CONTRIBUTING.md.
const (
	maxFileLines     = 800
	maxFuncLines     = 100
	maxInterfaceSize = 5
	maxExports       = 30
)

// wideInterfaces may have more than maxInterfaceSize methods.
var wideInterfaces = map[string]string{}

// longFuncs may have more than maxFuncLines lines.
var longFuncs = map[string]string{}

// manyExports may export more than maxExports top-level names, up to the number here.
var manyExports = map[string]struct {
	max    int
	reason string
}{
	"internal/store/state":     {214, "the vocabulary of the log: requests, results, effects and their enumerated values count one by one, and so do etcd's forty reasons for a refusal"},
	"internal/store/catalog":   {95, "the vocabulary of discovery: thirty-one verbs, thirteen kinds of questions and what they are about count one by one, and each form has a writer and a reader"},
	"internal/security/policy": {60, "the actions, classes, kinds and roles that rights are about count one by one"},
	"internal/store/mvcc":      {60, "the vocabulary of queries and events: enumerations count one by one"},
	"internal/store/core":      {64, "one request or answer type for some calls, all calls being methods of Core; faults count one by one"},
	"internal/base/fault":      {30, "the kinds"},
	"internal/base/config":     {53, "one type for each group of settings, whose comments are the reference, and the kinds of places for the audit record"},
	"internal/security/certs":  {119, "a profile, a refusal and a rule counts one by one; policies, names, authorities and revocation lists are one vocabulary"},
	"internal/pki/authority":   {141, "requests and what they tell count one by one"},
	"internal/server/adminapi": {74, "the bodies of requests and answers count one by one"},
	"internal/security/authn":  {57, "one type for each thing that node wires (identity, gate, socket, registry) with its options; sides and routes count one by one, and what a server has shown"},
	"internal/security/seal":   {41, "six faults and five key providers, one key or several, each one constructor, and leave for a key file to lie in the data, beside the keyring, the two formats and the file system"},
	"internal/server/node":     {40, "the parts of the status count one by one: their fields are the JSON of `holdfast status`"},
	"internal/store/replica":   {60, "faults count one by one, and the step machine and its effects stand beside the driver, and beside that what a simulation steps it with"},

	"internal/backup":            {40, "requests, answers and faults count one by one"},
	"internal/backup/backupfile": {36, "the parts of a header count one by one"},
}

// variables that may change after the program has started; every other package-level variable must be a sentinel
// error, a compiled table, or an interface check.
var mutableGlobals = map[string]string{}
