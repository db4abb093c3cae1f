package archtest

// layer is what one package may import of the house, and why it is where it is.
type layer struct {
	imports []string // packages below internal/ (or "cmd/holdfast") that non-test files may import
	reason  string
}

// house is the import table. A package that is not in it does not exist: add it with its reason.
var house = map[string]layer{
	"cmd/holdfast":                 {[]string{"idtoken", "consulclient", "agent", "service", "heap", "certlog", "swarm", "acme", "revoked", "dockerauthz", "proxy", "doctor", "certagent", "caimport", "catalog", "consulfile", "backup", "backupfile", "backupplan", "objects", "restore", "limits", "pemfile", "loadgen", "lab", "kmsapi", "transform", "node", "standby", "consulagent", "discovery", "datadir", "config", "config/consulconf", "config/etcdflags", "etcdimport", "logs", "contexts", "authority", "adminapi", "core", "seal", "fault", "etcdapi", "ca", "audit", "replica", "state", "mvcc", "authn", "storage", "policy"}, "the binary: flags, help, exit codes; debug commands open the lower rooms read-only"},
	"internal/node":                {[]string{"idtoken", "etcdimport", "objects", "tracing", "auditexport", "repair", "bootstrap", "peerapi", "backup", "backupfile", "restore", "listeners", "discovery", "datadir", "budget", "lab", "agent", "agentapi", "catalog", "consulapi", "dnsapi", "transform", "config", "contexts", "etcdapi", "authority", "adminapi", "acme", "pkiapi", "core", "state", "mvcc", "storage", "replica", "seal", "authn", "audit", "ca", "policy", "fault"}, "one member: the composition root knows every room"},
	"internal/standby":             {[]string{"lab", "node", "adminapi", "authn", "authority", "backup", "ca", "certagent", "config", "datadir", "wire", "seal", "fault"}, "the third program, which becomes a member"},
	"internal/consulagent":         {[]string{"autopilot", "telemetry", "audit", "backup", "node", "listeners", "discovery", "datadir", "adminapi", "agent", "agentapi", "catalog", "consulapi", "dnsapi", "config", "core", "state", "replica", "authn", "ca", "policy", "fault"}, "the other program, which holds a member where it is a server"},
	"internal/tracing":             {[]string{"replica", "wire", "policy", "fault"}, "spans of requests: edges, core and replica tell it what happens, by interfaces of their own; replica only for types"},
	"internal/telemetry":           {[]string{"config"}, "metrics with Consul's names, for the agent that counts"},
	"internal/discovery":           {[]string{"listeners", "datadir", "adminapi", "budget", "agent", "catalog", "consulapi", "dnsapi", "config", "core", "authn", "policy"}, "what a member and a Consul agent serve alike: composition of the edges of discovery"},
	"internal/listeners":           {[]string{"authn", "budget"}, "sockets and the bounds of web servers, for whoever composes a process"},
	"internal/bootstrap":           {[]string{"etcdimport", "peerapi", "adminapi", "authority", "datadir", "config", "state", "authn", "ca", "policy", "fault"}, "what an empty data directory becomes: it asks running members as a client, and knows no log and no core; state only for what a first state holds"},
	"internal/peerapi":             {[]string{"config", "state", "authn", "policy", "fault"}, "an edge between members, both ends: what one without a log asks at a peer URL; state only for the type of a member"},
	"internal/datadir":             {[]string{"lab", "config", "contexts", "mvcc", "storage", "replica", "seal", "audit", "fault"}, "one data directory, for its member and for commands that look into it without one; mvcc only for how storage splits keys"},
	"internal/config":              {[]string{"autopilot", "limits"}, "the one strict configuration; a leaf, so that flags, logs and the composition root agree on it"},
	"internal/config/consulconf":   {[]string{"autopilot", "config", "agent", "fault"}, "Consul's keys and flags, translated into that configuration; agent only for the shape of definitions"},
	"internal/config/etcdflags":    {[]string{"config"}, "etcd's flags, variables and file, translated into that configuration"},
	"internal/doctor":              {[]string{"authn", "config", "config/consulconf", "config/etcdflags", "contexts", "transform", "pemfile"}, "what is open in files of others: it reads them with the readers that start a member, and knows nothing that runs; authn for the TLS of its client"},
	"internal/service":             {[]string{"fault"}, "the packaged systemd unit, for commands that root runs; it knows nothing of what the data is"},
	"internal/contexts":            {nil, "client contexts of one user; a leaf, so that node writes and the binary reads them"},
	"internal/logs":                {[]string{"config"}, "log formats and outputs"},
	"internal/etcdapi":             {[]string{"etcdapi/lockpb", "etcdfile", "budget", "limits", "lab", "core", "watch", "state", "mvcc", "storage", "authn", "policy", "fault"}, "an edge: translates to core; watch, state, mvcc and storage only for the types of core's calls"},
	"internal/etcdapi/lockpb":      {nil, "generated: messages, services and routes of etcd's Election and Lock"},
	"internal/etcdfile":            {nil, "pages of bbolt out of rows: standard library only, and nothing of what the rows mean"},
	"internal/agentapi":            {[]string{"autopilot", "wire", "core", "catalog", "policy", "fault"}, "an edge between our own agents: translates to core; its client end answers like core"},
	"internal/consulapi":           {[]string{"autopilot", "consulfile", "limits", "core", "state", "catalog", "agent", "policy", "fault"}, "an edge: Consul's HTTP API over core's or agentapi's calls; agent because the agent endpoints are this host's agent's; state only for the type of a copy"},
	"internal/consulclient":        {nil, "locks and watches over Consul's HTTP API: it works with an agent of Consul too"},
	"internal/consulfile":          {[]string{"catalog", "fault"}, "Consul's snapshots out of operations of the catalog, and back"},
	"internal/dnsapi":              {[]string{"core", "catalog", "policy", "fault"}, "an edge: DNS over core's or agentapi's Lookup; core and catalog for the types of that call"},
	"internal/adminapi":            {[]string{"idtoken", "certlog", "acme", "est", "audit", "backup", "authority", "core", "state", "mvcc", "policy", "fault", "ca", "authn"}, "an edge: the administration over HTTP, both ends; audit because it sends a member's record; state and mvcc only for types, authn only for the TLS of the client"},
	"internal/acme":                {[]string{"authority", "core", "state", "mvcc", "storage", "authn", "policy", "fault", "ca"}, "the ACME server of authorities, with its HTTP and its rows; authn for the TLS of proofs"},
	"internal/idtoken":             {[]string{"authn", "ca", "fault"}, "verifies OIDC tokens; authn for the TLS to their issuers"},
	"internal/est":                 {[]string{"authority", "authn", "fault", "ca"}, "the EST server of authorities, which has no rows of its own; authn for the certificate that a client shows"},
	"internal/pkiapi":              {[]string{"ca", "authority", "fault"}, "an edge: signed objects over plain HTTP; the authority signs"},
	"internal/authority":           {[]string{"idtoken", "certlog", "pemfile", "core", "state", "mvcc", "storage", "policy", "fault", "ca"}, "the certificate authority over core's calls: no HTTP, so that it is tested without sockets"},
	"internal/backup":              {[]string{"ca", "wire", "seal", "backupfile", "backupplan", "objects", "core", "state", "mvcc", "storage", "replica", "policy", "fault"}, "a capability over core's calls, as authority is; replica for the type of what it copies"},
	"internal/backupplan":          {[]string{"backupfile", "objects", "fault"}, "what can be restored from a destination: no cluster, no key"},
	"internal/backupfile":          {[]string{"limits", "seal", "fault"}, "the format of backups: no cluster, no place"},
	"internal/certlog":             {[]string{"core", "state", "mvcc", "storage", "policy", "fault"}, "the log of certificates, both ends: it follows the authority's records, and knows nothing of how they come about"},
	"internal/objects":             {[]string{"lab", "authn", "fault"}, "files by name in a directory or in S3; authn for the TLS of its client"},
	"internal/objects/objectstest": {nil, "an S3 server for tests"},
	"internal/restore":             {[]string{"lab", "authority", "ca", "backup", "backupplan", "backupfile", "objects", "state", "mvcc", "storage", "seal", "policy", "fault"}, "a state out of backup files, without a member; backup, authority and ca for the rows that only move forward"},
	"internal/caimport":            {[]string{"authority", "backupfile", "pemfile", "ca"}, "an authority out of the files of openssl ca, PKCS #12 or a copy, without a cluster; authority only for types"},
	"internal/etcdimport":          {[]string{"state", "mvcc", "storage", "fault"}, "a state out of what etcd has kept, without a member: a client and a reader of etcd's files"},
	"internal/core":                {[]string{"autopilot", "pemfile", "limits", "lab", "transform", "catalog", "watch", "state", "mvcc", "storage", "replica", "policy", "fault", "audit", "seal"}, "the only way in; replica only for its types: node wires the two"},
	"internal/watch":               {[]string{"lab", "mvcc", "storage", "policy", "fault"}, "changes of a space for those who wait for them: what it asks of core is an interface of its own, so that it is tested without one"},
	"internal/state":               {[]string{"wire", "limits", "lab", "transform", "catalog", "mvcc", "storage", "policy", "fault", "ca"}, "the deterministic machine"},
	"internal/autopilot":           {[]string{"fault"}, "the membership policy of Consul's servers: pure decisions, which core carries out"},
	"internal/catalog":             {[]string{"wire", "ordered", "mvcc", "storage", "fault"}, "nodes, services, checks, sessions and Consul's pairs over mvcc: pure decisions, state carries them"},
	"internal/transform":           {[]string{"fault"}, "Kubernetes' EncryptionConfiguration: pure functions, randomness injected"},
	"internal/certagent":           {[]string{"adminapi", "authn", "authority", "pemfile", "ca", "fault"}, "the program that keeps certificates fresh on a host: a client of the public port; authority only for types"},
	"internal/revoked":             {[]string{"adminapi", "authority", "ca", "policy", "fault"}, "what authorities have revoked, for programs on hosts outside the cluster: a client of the public port; authority only for types"},
	"internal/dockerauthz":         {[]string{"ca", "fault"}, "an edge: Docker's protocol for authorization plugins; who is revoked it is told"},
	"internal/swarm":               {[]string{"ca", "fault"}, "a client of Docker Engine: which CA a swarm has"},
	"internal/proxy":               {[]string{"authn", "listeners", "policy", "fault"}, "connections that authn let in, on their way to a local socket; what is revoked and what is allowed it is told"},
	"internal/kmsapi":              {[]string{"authority", "policy", "fault"}, "an edge: Kubernetes' KMS v2; authority for the types of what it asks members"},
	"internal/ordered":             {nil, "standard library only: values in order while they come in any order"},
	"internal/mvcc":                {[]string{"ordered", "storage", "fault"}, "revisioned keyspace over storage"},
	"internal/ca":                  {[]string{"pemfile", "policy", "fault"}, "pure functions over crypto.Signer; policy only for the names of roles and certificates"},
	"internal/pemfile":             {nil, "the one reader of PEM: a leaf, since every room that takes certificates or keys asks it"},
	"internal/userfile":            {nil, "the front end for what users write; a leaf that every package may import"},
	"internal/policy":              {nil, "standard library only"},
	"internal/fault":               {nil, "standard library only; every layer may use it"},
	"internal/budget":              {nil, "memory of large answers: standard library only, so that each edge may ask for it"},
	"internal/wait":                {nil, "a pause that a context ends: standard library only, and every package may import it"},
	"internal/heap":                {nil, "the pace of the garbage collector: standard library only, for the programs that serve"},
	"internal/wire":                {nil, "the one cursor over binary fields: standard library only"},
	"internal/limits":              {nil, "sizes that must fit each other in rooms that do not know each other: constants and arithmetic only"},
	"internal/storage":             {[]string{"fault"}, "ordered durable bytes; the file system is injected, so seal is not imported: its refusals are known by their fault"},
	"internal/storage/storagetest": {[]string{"storage"}, "storage's contract, run over every file system"},
	"internal/replica":             {[]string{"wire", "limits", "lab", "storage", "seal", "policy", "fault"}, "one raft member; its machine is an interface that core implements"},
	"internal/repair":              {[]string{"replica", "state", "mvcc", "storage", "seal", "fault"}, "what a member does about a damaged state: node and the simulation of clusters share it; mvcc only for how storage splits keys"},
	"internal/seal":                {[]string{"limits", "fault"}, "keys, sealed formats, encrypting file system"},
	"internal/authn":               {[]string{"pemfile", "policy", "fault", "ca"}, "socket to principal"},
	"internal/audit":               {[]string{"seal", "policy", "fault"}, "the append-only record"},
	"internal/auditexport":         {[]string{"audit", "config", "authn"}, "the record on its way to other places: a client, with authn's TLS; config for the type of a place"},
	"internal/agent":               {[]string{"core", "catalog", "policy", "fault"}, "one agent's services, checks and gossip; core only for the types of the directory, which core and agentapi's client are"},
	"internal/archtest":            {nil, "this table"},
	"internal/lab":                 {nil, "what a laboratory build does differently: planted bugs, a clock that can be stepped, and kills at each change of a file; nothing in any other build"},
	"internal/testkit":             {nil, "tests only: a log, free ports, waiting for the real world"},
	"internal/fuzztest":            {[]string{"fault"}, "tests only: what fuzz targets ask of every decoder"},
	"internal/fuzztest/onemember":  {[]string{"core", "state", "mvcc", "storage", "replica", "audit"}, "tests only: a core over a log that commits at once, for the fuzz targets of the edges"},
	"internal/loadgen":             {[]string{"limits", "fault", "pemfile"}, "the load that `holdfast bench` puts on an etcd v3 endpoint, and what it measures: a client, not a part of the server"},
}

// door names the packages that may import a module or package; everybody else goes through them.
type door struct {
	path   string // import path or prefix of it
	via    []string
	reason string
}

var doors = []door{
	{"go.etcd.io/raft", []string{"internal/replica"}, "consensus has one door"},
	{"github.com/cockroachdb/pebble/v2/vfs", []string{"internal/storage", "internal/storage/storagetest", "internal/seal", "internal/replica", "internal/repair", "internal/node", "internal/datadir", "internal/audit", "internal/fuzztest/onemember", "internal/lab", "cmd/holdfast"}, "the file system seam: everything durable goes through it, so that crash, fault and encryption are wrappers"},
	{"github.com/cockroachdb/pebble", []string{"internal/storage", "internal/seal"}, "ordered storage has one door; seal speaks pebble's file system interface"},
	{"go.etcd.io/etcd/api", []string{"internal/etcdapi", "internal/etcdapi/lockpb", "internal/etcdimport", "internal/loadgen"}, "etcd's wire types stay at the edge, and with who reads etcd's files"},
	{"go.etcd.io/bbolt", []string{"internal/etcdimport"}, "only etcd's files are read with it"},
	{"go.etcd.io/etcd/server", nil, "its messages of Election and Lock are registered under the names of our own: a process that links both panics at the start"},
	{"go.etcd.io/etcd/etcdctl", []string{"cmd/holdfast"}, "etcdctl's tree runs in a process of its own"},
	{"github.com/hashicorp/serf", []string{"internal/agent"}, "gossip has one door"},
	{"github.com/hashicorp/go-bexpr", []string{"internal/consulapi"}, "filters are of Consul's HTTP API"},
	{"go.opentelemetry.io/otel", []string{"internal/tracing"}, "traces have one door"},
	{"github.com/hashicorp/go-metrics", []string{"internal/telemetry", "internal/agent"}, "metrics with Consul's names; the agent only labels those of the gossip library"},
	{"github.com/hashicorp/memberlist", []string{"internal/agent"}, "gossip has one door"},
	{"github.com/hashicorp/hcl", []string{"internal/config/consulconf"}, "HCL is how Consul's users write their files"},
	{"github.com/hashicorp/go-sockaddr", []string{"internal/config/consulconf"}, "address templates are of Consul's keys"},
	{"google.golang.org/grpc", []string{"internal/etcdimport", "internal/loadgen", "internal/kmsapi", "internal/etcdapi", "internal/etcdapi/lockpb", "internal/authn", "internal/node", "internal/agent", "internal/tracing"}, "gRPC is an edge's business; authn hands it finished handshakes; an agent's grpc checks are clients; who copies a running etcd reads the codes of its errors"},
	{"github.com/go-jose/go-jose", []string{"internal/acme", "internal/idtoken"}, "signed JSON is ACME's and OIDC's"},
	{"github.com/coreos/go-oidc", []string{"internal/idtoken"}, "OIDC has one verifier"},
	{"github.com/miekg/dns", []string{"internal/dnsapi"}, "DNS is one edge's business"},
	{"golang.org/x/mod", []string{"internal/certlog"}, "Merkle trees and signed notes have one door"},
	{"github.com/minio/minio-go", []string{"internal/objects"}, "S3 has one door"},
	{"filippo.io/age", []string{"internal/backupfile", "internal/backup", "cmd/holdfast"}, "the format of backups; others only for the type of a recipient"},
	{"github.com/cespare/xxhash", []string{"internal/state"}, "the digest of the history, on the path of every write"},
	{"mvdan.cc/sh/v3/syntax", []string{"internal/doctor"}, "doctor reads the scripts that start other programs"},
	{"mvdan.cc/sh/v3/interp", nil, "no script is ever run"},
	{"github.com/spf13/cobra", []string{"cmd/holdfast"}, "commands live in the binary"},
}

// deterministic packages: no clock, randomness, goroutine, file or network.
var deterministic = []string{"internal/transform", "internal/state", "internal/catalog", "internal/mvcc", "internal/ordered", "internal/policy", "internal/fault", "internal/limits", "internal/wire"}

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
	{"", []string{"PeerCertificates", "VerifiedChains"}, []string{"internal/authn"}, false, "verification lives in authn alone"},
	{"crypto/tls", []string{"Config"}, []string{"internal/authn", "internal/loadgen"}, false, "authn is the only builder of tls.Config"},
	{"holdfast.dev/holdfast/internal/policy", []string{"NewAnonymous", "NewHolder", "NewMember"}, []string{"internal/authn"}, false, "only authn makes a principal of somebody else"},
	{"holdfast.dev/holdfast/internal/policy", []string{"NewSystem"}, []string{"internal/core", "internal/node", "internal/consulagent"}, false, "the clockwork is core's, and of who runs a member or an agent"},
	{"encoding/pem", []string{"Decode"}, nil, false, "it passes over what it cannot read: internal/pemfile accounts for every block"},
	{"", []string{"AppendCertsFromPEM"}, nil, false, "it passes over what it cannot read: internal/pemfile accounts for every block"},
	{"crypto/tls", []string{"X509KeyPair", "LoadX509KeyPair"}, []string{"internal/pemfile"}, false, "they pass over blocks that cannot be read: pemfile.KeyPair does not"},
	{"time", []string{"Sleep"}, []string{"internal/storage"}, true, "wait on a condition; a sleep is a race with a date. Storage's compactions wait for nothing: they rest"},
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
	"internal/state":     {214, "the vocabulary of the log: requests, results, effects and their enumerated values count one by one, and so do etcd's forty reasons for a refusal"},
	"internal/catalog":   {95, "the vocabulary of discovery: thirty-one verbs, thirteen kinds of questions and what they are about count one by one, and each form has a writer and a reader"},
	"internal/policy":    {60, "the actions, classes, kinds and roles that rights are about count one by one"},
	"internal/mvcc":      {60, "the vocabulary of queries and events: enumerations count one by one"},
	"internal/core":      {64, "one request or answer type for some calls, all calls being methods of Core; faults count one by one"},
	"internal/fault":     {30, "the kinds"},
	"internal/config":    {53, "one type for each group of settings, whose comments are the reference, and the kinds of places for the audit record"},
	"internal/ca":        {119, "a profile, a refusal and a rule counts one by one; policies, names, authorities and revocation lists are one vocabulary"},
	"internal/authority": {141, "requests and what they tell count one by one"},
	"internal/adminapi":  {74, "the bodies of requests and answers count one by one"},
	"internal/authn":     {57, "one type for each thing that node wires (identity, gate, socket, registry) with its options; sides and routes count one by one, and what a server has shown"},
	"internal/seal":      {41, "six faults and five key providers, one key or several, each one constructor, and leave for a key file to lie in the data, beside the keyring, the two formats and the file system"},
	"internal/node":      {40, "the parts of the status count one by one: their fields are the JSON of `holdfast status`"},
	"internal/replica":   {60, "faults count one by one, and the step machine and its effects stand beside the driver, and beside that what a simulation steps it with"},

	"internal/backup":     {40, "requests, answers and faults count one by one"},
	"internal/backupfile": {36, "the parts of a header count one by one"},
}

// variables that may change after the program has started; every other package-level variable must be a sentinel
// error, a compiled table, or an interface check.
var mutableGlobals = map[string]string{}
