package api

import (
	"net/url"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about the cluster and its members.
var (
	Status = get[None, admintypes.Status]("Status", "status", members, inHandler(policy.StatusRead),
		"Describes the member and assesses the health of its cluster.")
	Hashes = get[url.Values, admintypes.HashesAnswer]("Hashes", "hashes", Server|Etcd, inHandler(policy.HashAll),
		"Returns checksums of the member's keyspaces, at the latest revisions or at those in a query such as ?catalog=7.")
	ShowUpgrade = get[None, admintypes.UpgradeStatus]("ShowUpgrade", "upgrade", members, need(policy.StatusRead),
		"Returns the feature level and any upgrade in progress.")
	FinishUpgrade = post[None, admintypes.UpgradeStatus]("FinishUpgrade", "upgrade/finish", members, inHandler(policy.FinishUpgrade),
		"Raises the feature level immediately.")
	CreateJoinToken = post[admintypes.TokenRequest, admintypes.TokenAnswer]("CreateJoinToken", "tokens", Server, inHandler(policy.JoinManage),
		"Creates a token with which a host joins the cluster.")
	RotateJoinSecret = post[pkitypes.NewJoinSecret, pkitypes.JoinSecretRotation]("RotateJoinSecret", "join-secret", Server, inHandler(policy.JoinManage),
		"Records the ID of a new join secret, and revokes all other join secrets.")
	ReadmitMember = post[pkitypes.Readmission, pkitypes.Readmitted]("ReadmitMember", "readmit", Server, inHandler(policy.JoinManage),
		"Lets a member that an admin removed join again with the join secret.")
	JoinCluster = post[admintypes.JoinClusterRequest, admintypes.JoinedAnswer]("JoinCluster", "join", Server, inHandler(policy.JoinManage),
		"Moves the member from its unused cluster to the cluster that issued a join token.", refusedIn(Etcd, errEtcdJoin), refusedIn(Consul, errConsulJoin))
	SetReadOnly = post[admintypes.ReadOnlyChange, admintypes.ReadOnlyAnswer]("SetReadOnly", "read-only", Server|Etcd, inHandler(policy.MakeReadOnly),
		"Makes the cluster read-only or writable.")
	WatchRelative = post[admintypes.Relative, Empty]("WatchRelative", "relatives", Server, inHandler(policy.MakeReadOnly),
		"Makes the cluster report a related cluster while both accept writes.")
	HostCredential = post[None, admintypes.HostCredential]("HostCredential", "host/credential", HostSocket, localAdmins,
		"Returns the admin certificate and key of the member's host.")
	RemoveHostKeys = post[None, admintypes.KeyRemoval]("RemoveHostKeys", "host/remove-key", HostSocket, localAdmins,
		"Revokes and deletes the admin keys on the member's disk.")
)

var (
	localAdmins = open("Only local admins are admitted.")

	errEtcdJoin = fault.New(fault.Unsupported, "this command requires a member that runs `holdfast server`").
			WithHint("run `etcdctl member add NAME --peer-urls=URL` against the other cluster, then start this member with an empty --data-dir, " +
			"--initial-cluster-state=existing and the --initial-cluster that the command prints")
	errConsulJoin = fault.New(fault.Unsupported, "only a member started with `holdfast server` can join another cluster with this command").
			WithHint("a Consul agent joins its cluster automatically: add a server to retry_join and restart the agent. A server that already belongs to a cluster also requires an empty data_dir")
)
