package layout

import "regexp"

// The entries of the data directory. Released names must never change.
var (
	Lock     = declare(File{Name: "LOCK", SetAside: Stay, Purpose: "Excludes other processes."})
	Keyring  = declare(File{Name: "KEYRING", Encrypted: true, SetAside: Copy, Purpose: "Holds the [root keys](keyring.md), wrapped by each key encryption key (KEK) and recovery code."})
	Current  = declare(File{Name: "CURRENT", Encrypted: true, SetAside: Move, Restore: Recreate, Purpose: "Holds the [marker](raft-log.md#marker), which identifies the current state and the start of the log."})
	IDs      = declare(File{Name: "CURRENT.ids", Encrypted: true, SetAside: Move, Restore: Recreate, Purpose: "Holds the [IDs](raft-log.md#data-directory-ids) of all members' data directories."})
	Corrupt  = declare(File{Name: "CURRENT.damaged", Encrypted: true, SetAside: Move, Restore: Drop, Purpose: "Identifies a corrupt state while it is being replaced, so that a restarted member resumes the repair."})
	_        = declare(File{Name: "CURRENT.{NAME}", Encrypted: true, SetAside: Move, Restore: Drop, Purpose: "Is reserved for new files, because every release accepts these names."})
	Creating = declare(File{Name: "CREATING", Encrypted: true, SetAside: Move, Restore: Drop, Purpose: "Exists while a new member is being created."})
	Log      = declare(File{Name: "log", Encrypted: true, SetAside: Move, Restore: Recreate, Entries: regexp.MustCompile(`^([0-9a-f]{16}\.seg|next\.zero)$`),
		Purpose: "Holds the [segments](raft-log.md#segments) of the Raft log, which is the only write-ahead log."})
	State = declare(File{Name: "state-{N}", Encrypted: true, SetAside: Move, Restore: Recreate, Entries: regexp.MustCompile(`^([0-9]+(-[0-9]+)?\.(sst|blob|log)|(MANIFEST|OPTIONS)-[0-9]+|marker\..*)$`),
		Purpose: "Holds Pebble's tables and blob files with the [state](state.md)."})
	Audit = declare(File{Name: "audit", Encrypted: true, SetAside: Move, Restore: Recreate, Entries: regexp.MustCompile(`^([0-9a-f]{16}\.audit|key|sent-[0-9a-f]{16})$`),
		Purpose: "Holds the [audit log](audit.md)."})
	Sealed = declare(File{Name: "pki", Encrypted: true, SetAside: Share, Restore: Recreate, Entries: regexp.MustCompile(`^[^.~]+(\.pem)?$`),
		Purpose: "Holds the [small files](#small-files), including those of other releases."})
	_           = declare(File{Name: "{NAME}.tmp", Encrypted: true, SetAside: Move, Purpose: "Exists while the file NAME is being replaced. The name may also be `.NAME.RANDOM.tmp`."})
	Filling     = declare(File{Name: "FILLING", Restore: Recreate, Purpose: "Is empty, and prevents a start while a restore or an import fills the directory."})
	Reserved    = declare(File{Name: "RESERVED", SetAside: Stay, Restore: Drop, Purpose: "Is empty, and prevents a bootstrap in a directory that has held data or awaits data."})
	Socket      = declare(File{Name: "follow.sock", SetAside: Stay, Purpose: "Is the control socket of a running standby."})
	Moving      = declare(File{Name: "replaced-partly", SetAside: Stay, Purpose: "Receives the data while it is set aside. The next start completes the move."})
	Aside       = declare(File{Name: "replaced-{TIME}", Purpose: "Holds data that was set aside, with the encryption that it had."})
	LostFound   = declare(File{Name: "lost+found", Purpose: "Belongs to the file system."})
	Etcd        = declare(File{Name: "member", Purpose: "Holds etcd's data, which `holdfast etcd` imports."})
	Imported    = declare(File{Name: "member.imported-{TIME}", Purpose: "Holds etcd's data for seven days of healthy service after the import."})
	Deleting    = declare(File{Name: "member.deleting-{TIME}", Purpose: "Holds the rest of etcd's data while it is being deleted."})
	PlainNodeID = declare(File{Name: "node-id", Purpose: "Shows the UUID of a Consul agent. It takes precedence over `pki/node-id`."})
	Raft        = declare(File{Name: "raft", Purpose: "Holds `peers.info` on a Consul server, and an operator's `peers.json`, which the server renames to `peers.json.applied` or `peers.json.refused`."})
	ACLReset    = declare(File{Name: "acl-bootstrap-reset", Purpose: "Allows another ACL bootstrap on a Consul server. An operator writes the index into it that the refusal of a bootstrap reports."})
)

// The small files of a member.
var (
	Member        = declare(File{Name: "pki/member", Encrypted: true, SetAside: Move, Restore: Recreate, Purpose: "Identifies the member: `mode`, `cluster`, `member`, `token`, `replaces` and `left`."})
	Replaces      = sealed("replaces", Drop, "Has the fields of `member`, except `mode`, on a `holdfast etcd` member that replaced a lost member.")
	BeforeRestore = sealed("before-restore", Recreate, "Lists the files that existed before `cluster.restore` began. If the restore does not finish, all others are deleted.")
	LegacyFilling = sealed("filling", Drop, "Is the name of `FILLING` in earlier builds.")
	Drill         = sealed("drill", Recreate, "Has the byte 01 on the member that `restore --drill` created. The state has a mark too, but gossip and offline commands do not open the state.")
	Forced        = sealed("forced", Drop, "Has the byte 01 if `--force-new-cluster` was applied, or 02 if it was refused. A start without the flag deletes it.")
	LeftBehind    = sealed("left-behind", Drop, "Lists the members that a forced recovery removed, as JSON: `id`, `label`, `url` and `seen`.")
	Encryption    = sealed("encryption", Recreate, "Has the [encryption configuration](encryption-configuration.md) that the member declares if it is started without one.")
	EtcdImport    = sealed("etcd", Drop, "Has the state of an import from etcd: `origin`, `importing`, `tolerated`, `logDir`, `peers`, `rivals` and `suspended`.")
	EtcdFiles     = sealed("etcd-files", Drop, "Tracks the deletion of etcd's renamed directories: `served`, `linked` and `owner`.")
	SplitBrain    = sealed("rival", Drop, "Records that `holdfast etcd` refused to run as a second cluster: `data` (the snapshot or cluster ID) and `hint`.")
	_             = sealed("{SIDE}-auto-tls.pem", Drop, "Has the auto-TLS certificate and key of the side `client` or `peer`, in PEM.")

	Identity    = sealed("identity", Recreate, "Has the certificates, private keys and trusted issuers of a `holdfast server` member.")
	Secret      = sealed("secret", Recreate, "Has the cluster secrets of `holdfast server`, 32 bytes each.")
	RootKey     = sealed("root-key", Recreate, "Has the private key of the root CA, on the member that bootstrapped the cluster or last rotated the root.")
	NextRootKey = sealed("root-key-next", Recreate, "Has the private key of the next root, until that root starts to sign.")
	IssuerKeys  = sealed("seed", Recreate, "Has `keys`, the private keys of the issuers by role, until they are in the log.")
	Joining     = sealed("joining", Drop, "Has the `peerKey` and `serveKey` of the join request, so that a repeated request has the same identity.")
	Listed      = sealed("listed", Drop, "Has the host's [entry, commitment and stage](member-list.md#the-file-pkilisted), with `cluster.members`.")
	Next        = sealed("next", Drop, "Has the identity with which the member will join another cluster, during `holdfast join`.")
	HostAdmin   = sealed("host-admin", Drop, "Has the host's admin certificate if the client context has no key: `ca`, `cert` and `key`, in PEM.")

	Following   = sealed("following", Drop, "Marks a standby until its failover: `identity`, `signer`, `from`, `info` and `secrets`.")
	Notes       = sealed("notes", Drop, "Has a standby's `from`, `config`, `diverged`, `asked`, `replace` and `key`.")
	Former      = sealed("former", Drop, "Describes the previous cluster after a failover that may have lost writes.")
	Lineage     = sealed("lineage", Drop, "Marks a member that `holdfast standby run` created: `former`, `left`, `endpoints`, `keyFile`, `certFile`, `credential` and `replace`.")
	Abandoned   = sealed("abandoned", Drop, "Names the previous cluster after `holdfast standby abandon`. The JSON string is empty once the member has become read-only.")
	ClusterView = sealed("standing", Drop, "Has the last known `members` (client URLs), `successor`, `former`, `settled`, `hadStandby` and `byServer`.")
)

// The small files of service discovery.
var (
	EnrolledAs    = sealed("enrolled-as", Drop, "Has the name that an enrolled Consul agent had at its last start. Another name gets a new node ID.")
	NodeID        = sealed("node-id", Drop, "Has the node's UUID in the catalog, as text.")
	FormerNodeIDs = sealed("node-id-former", Drop, "Has the previous UUIDs of a Consul agent whose `node_id` has changed, one per line.")
	Formation     = sealed("formation", Drop, "Has a Consul server's `seen` and `plan` as in the [server status](agent-rpc.md#server-status), and `silent`, the known servers that have not responded.")
	AgentCluster  = sealed("agent-cluster", Drop, "Has the last `cluster` and the fields of `discovery` from the public port, so that a restarted enrolled agent can use a cluster that has no leader.")
	AgentIndex    = sealed("agent-index", Drop, "Lists the services and checks that survive a restart of the agent. On a member, `Registrants` states for each check whether an `admin` or a `subject` registered it.")
	AgentService  = sealed("agent-service-{HASH}", Drop, "Has the definition of a service. With ACLs, it includes the `Token`.")
	AgentCheck    = sealed("agent-check-{HASH}", Drop, "Has the definition of a check. With ACLs, it includes the `Token`.")
	CheckResult   = sealed("agent-ttl-{HASH}", Drop, "Has the last result of a check of any type.")
	GossipKeys    = sealed("agent-gossip-keys", Recreate, "Has the agent's gossip keyring.")
	GossipMembers = sealed("agent-gossip-members", Drop, "Has the gossip addresses of the last known members.")
	GossipServers = sealed("agent-gossip-servers", Drop, "Has the gossip addresses of the last known servers.")
	AgentTokens   = sealed("agent-tokens", Drop, "Maps slot names to the ACL secrets that were set through the HTTP API, with `acl.enable_token_persistence`.")
	ACLPolicy     = sealed("acl-policy", Drop, "Has the last ACL mode that the agent learned (0 off, 1 deny, 2 allow), a space, and the key list policy (`true` or `false`).")
	AgentTLS      = sealed("agent-tls", Recreate, "Has the agent's [keys, certificate and stage](agent-tls.md#files), with `auto_encrypt` or a migration to TLS.")
	ConsulImport  = sealed("consul-import", Drop, "Has the [import record](consul-directory.md#the-import-record) of an agent that migrated from Consul.")
	ConnectRoot   = sealed("connect-root", Drop, "Has a root certificate for `connect/ca/roots` in PEM, on a Consul server without a CA file. It issues no certificates.")
	ConnectKey    = sealed("connect-key", Drop, "Has the key of that root, in PEM.")
)
