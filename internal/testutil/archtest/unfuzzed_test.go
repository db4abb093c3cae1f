package archtest

// The reasons for which a decoder needs no fuzz target.
const (
	ownAnswer   = "reads the answer of a member of ours, which TLS has named before, with a decoder of the standard library into plain fields"
	handsOn     = "reads a file or a stream whole, bounded, and hands the bytes on to decoders that have targets"
	commandLine = "reads what the person who runs the command has typed; nobody else's bytes come here"
	random      = "its bytes are random ones that this process has just drawn"
	ownRow      = "reads a row that this cluster's members have written: it came through the authenticated log, or is sealed on this disk"
	localEngine = "reads what Docker Engine, which is root on this host, answers at its local socket: bounded, by a decoder of the standard library"
	ownSocket   = "between two processes of one user, over a socket that nobody else opens"
)

// unfuzzed are decoders without a fuzz target, each with its reason.
var unfuzzed = map[string]string{
	"internal/server/adminapi.newClientRequest":       ownAnswer + "; refusals go through decodeFault, which has a target",
	"(cmd/holdfast.auditMember).read":                 ownAnswer,
	"(*cmd/holdfast.consulClient).askFor":             ownAnswer,
	"(*cmd/holdfast.consulClient).kvPut":              commandLine,
	"cmd/holdfast.askAutopilot":                       ownAnswer,
	"cmd/holdfast.readCertificates":                   "it only passes the file to ca.ParseCertificates, which has a target",
	"cmd/holdfast.parseCount":                         commandLine,
	"cmd/holdfast.parsePeriod":                        commandLine,
	"cmd/holdfast.parseSwitch":                        commandLine,
	"(*internal/store/core.membership).Autopilot":     ownAnswer,
	"cmd/holdfast.consulEvent":                        commandLine,
	"cmd/holdfast.consulMembers":                      commandLine,
	"(*cmd/holdfast.consulClient).kvExport":           ownAnswer,
	"(*internal/server/adminapi.Client).login":        ownAnswer,
	"(*internal/server/adminapi.Client).Status":       ownAnswer,
	"(*internal/server/node.connections).of":          ownAnswer,
	"(*internal/pki/acme.Server).Clients":             ownRow,
	"internal/pki/acme.readAccount":                   ownRow,
	"internal/pki/acme.readExternal":                  ownRow,
	"internal/server/node.standbyCredentials":         ownRow,
	"internal/server/auditexport.shown":               commandLine,
	"cmd/holdfast.memberIDs":                          ownAnswer + ", as etcdctl prints it",
	"internal/server/adminapi.publicRequest":          ownAnswer + "; the client pins its root by a digest",
	"(*internal/api/pkitypes.EnrolResponse).PEM":      ownAnswer,
	"(internal/server/peerapi.Dialer).standing":       "parses a peer URL of the flags or of a list of members; the answer goes to decodeStanding, which has a target",
	"(*internal/clients/swarm.Manager).call":          localEngine,
	"(*internal/clients/swarm.Manager).change":        localEngine,
	"(*internal/clients/swarm.Swarm).read":            localEngine,
	"cmd/holdfast.newSwarmMove":                       commandLine,
	"cmd/holdfast.reach":                              commandLine,
	"cmd/holdfast.confirm":                            commandLine,
	"cmd/holdfast.holdsFullList":                      commandLine + ", and the file that it is about to replace, by the standard library",
	"cmd/holdfast.parse":                              commandLine,
	"cmd/holdfast.newDebugRows":                       commandLine,
	"cmd/holdfast.awaitLine":                          commandLine,
	"cmd/holdfast.readInput":                          handsOn,
	"cmd/holdfast.readText":                           handsOn,
	"cmd/holdfast.readCode":                           handsOn,
	"internal/base/userfile.ReadSecret":               handsOn,
	"(*cmd/holdfast.byteSize).Set":                    commandLine,
	"cmd/holdfast.describeEntry":                      ownAnswer,
	"internal/server/node.readFile":                   handsOn,
	"internal/store/state.nonZero":                    random,
	"internal/server/bootstrap.RandomID":              random,
	"(*cmd/holdfast.duration).Set":                    commandLine,
	"internal/pki/authority.certificateIn":            ownRow,
	"(*internal/pki/authority.base).SecretRow":        ownRow,
	"internal/pki/acme.resealExternal":                ownRow,
	"internal/pki/authority.IssuersIn":                ownRow,
	"internal/pki/authority.parseAuthKey":             ownRow,
	"internal/backup/blobstore.readAWSFile":           handsOn,
	"(cmd/holdfast.pathValue).Set":                    commandLine,
	"(*internal/server/node.Restored).describe":       ownRow,
	"(*internal/backup/restore.carry).set":            ownRow,
	"internal/backup/restore.decode":                  ownRow,
	"internal/backup/restore.readRow":                 ownRow,
	"(*internal/backup/restore.Source).readFull":      "hands a stream on to backupfile.Open and state.ReadSnapshot, which have targets",
	"cmd/holdfast.askDestination":                     ownAnswer,
	"internal/backup/backupfile.KeysTag":              "takes the first bytes of a hash",
	"internal/backup.OpenRootKey":                     ownRow,
	"internal/backup.ScheduleCommand":                 ownRow,
	"internal/backup.ScheduledTo":                     ownRow,
	"internal/backup.RootOpener":                      ownRow,
	"(*internal/server/standby.Follower).Serve":       ownSocket,
	"internal/server/standby.Ask":                     ownSocket,
	"(internal/server/node.succession).load":          ownRow,
	"internal/pki/authority.AcceptedIssuers":          ownRow,
	"(*internal/server/node.encryption).use":          ownRow,
	"(*internal/pki/authority.Revoker).hasPeer":       ownRow,
	"(*internal/etcd/etcdapi.API).serveWebsocket":     "cuts the gateway's own answers into lines; what comes from the client goes through messages, which has a target",
	"(*internal/pki/authority.Signing).pruneRequests": ownRow,
	"(*internal/server/datadir.Dir).LoadJSON":         ownRow,
	"(*internal/server/node.disk).open":               ownRow,
	"(internal/server/peerapi.Dialer).Dial":           "an address of a member's row; what may get there is core.checkPeerURLs', which has a target",
	"(*internal/consul/agent.Agent).FireEvent":        "compiles patterns only to refuse them; what comes from others is compiled in receive, which has a target",
	"(*internal/consul/agent.Agent).probeHTTP":        "an address that definitions were checked for (agent.FuzzDefinition), parsed once more to hide its password",
	"internal/consul/consulconf.define":               "decodes what it has encoded itself a line before, out of a file that FuzzFile has gone through",

	"(*internal/server/adminapi.Renewer).renewAt":          ownAnswer,
	"(*internal/pki/acme.Server).forgetIdle":               ownRow,
	"(*internal/pki/authority.Expirations).ExpiringSoon":   ownRow,
	"(*internal/pki/authority.Expirations).needsAttention": ownRow,
	"internal/server/auditexport.happened":                 "the time in a line that this member has made itself",
	"internal/pki/authority.parseReminder":                 ownRow,
}

// unfuzzedPackages hold no decoder of bytes that strangers send: tests and load generators.
var unfuzzedPackages = map[string]string{
	"internal/clients/loadgen": "a client that its user points at a server, to measure it",
}
