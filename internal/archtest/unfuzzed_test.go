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
	"internal/adminapi.newClientRequest":     ownAnswer + "; refusals go through decodeFault, which has a target",
	"(cmd/holdfast.auditMember).read":        ownAnswer,
	"(*cmd/holdfast.consulClient).askFor":    ownAnswer,
	"(*cmd/holdfast.consulClient).kvPut":     commandLine,
	"cmd/holdfast.askAutopilot":              ownAnswer,
	"cmd/holdfast.readCertificates":          "it only passes the file to ca.ParseCertificates, which has a target",
	"cmd/holdfast.parseCount":                commandLine,
	"cmd/holdfast.parsePeriod":               commandLine,
	"cmd/holdfast.parseSwitch":               commandLine,
	"(*internal/core.membership).Autopilot":  ownAnswer,
	"cmd/holdfast.consulEvent":               commandLine,
	"cmd/holdfast.consulMembers":             commandLine,
	"(*cmd/holdfast.consulClient).kvExport":  ownAnswer,
	"(*internal/adminapi.Client).login":      ownAnswer,
	"(*internal/adminapi.Client).Status":     ownAnswer,
	"(*internal/node.connections).of":        ownAnswer,
	"(*internal/acme.Server).Clients":        ownRow,
	"internal/acme.readAccount":              ownRow,
	"internal/acme.readExternal":             ownRow,
	"internal/node.standbyCredentials":       ownRow,
	"internal/auditexport.shown":             commandLine,
	"cmd/holdfast.memberIDs":                 ownAnswer + ", as etcdctl prints it",
	"internal/adminapi.publicRequest":        ownAnswer + "; the client pins its root by a digest",
	"(*internal/authority.EnrolAnswer).PEM":  ownAnswer,
	"(internal/peerapi.Dialer).standing":     "parses a peer URL of the flags or of a list of members; the answer goes to decodeStanding, which has a target",
	"(*internal/swarm.Manager).call":         localEngine,
	"(*internal/swarm.Manager).change":       localEngine,
	"(*internal/swarm.Swarm).read":           localEngine,
	"cmd/holdfast.newSwarmMove":              commandLine,
	"cmd/holdfast.reach":                     commandLine,
	"cmd/holdfast.confirm":                   commandLine,
	"cmd/holdfast.holdsFullList":             commandLine + ", and the file that it is about to replace, by the standard library",
	"cmd/holdfast.parse":                     commandLine,
	"cmd/holdfast.newDebugRows":              commandLine,
	"cmd/holdfast.awaitLine":                 commandLine,
	"cmd/holdfast.readInput":                 handsOn,
	"cmd/holdfast.readText":                  handsOn,
	"cmd/holdfast.readCode":                  handsOn,
	"internal/userfile.ReadSecret":           handsOn,
	"(*cmd/holdfast.byteSize).Set":           commandLine,
	"cmd/holdfast.describeEntry":             ownAnswer,
	"internal/node.readFile":                 handsOn,
	"internal/state.nonZero":                 random,
	"internal/bootstrap.RandomID":            random,
	"(*cmd/holdfast.duration).Set":           commandLine,
	"internal/authority.certificateIn":       ownRow,
	"(*internal/authority.base).SecretRow":   ownRow,
	"internal/acme.resealExternal":           ownRow,
	"internal/authority.IssuersIn":           ownRow,
	"internal/authority.parseAuthKey":        ownRow,
	"internal/objects.readAWSFile":           handsOn,
	"(cmd/holdfast.pathValue).Set":           commandLine,
	"(*internal/node.Restored).describe":     ownRow,
	"(*internal/restore.carry).set":          ownRow,
	"internal/restore.decode":                ownRow,
	"internal/restore.readRow":               ownRow,
	"(*internal/restore.Source).readFull":    "hands a stream on to backupfile.Open and state.ReadSnapshot, which have targets",
	"cmd/holdfast.askDestination":            ownAnswer,
	"internal/backupfile.KeysTag":            "takes the first bytes of a hash",
	"internal/backup.OpenRootKey":            ownRow,
	"internal/backup.ScheduleCommand":        ownRow,
	"internal/backup.ScheduledTo":            ownRow,
	"internal/backup.RootOpener":             ownRow,
	"(*internal/standby.Follower).Serve":     ownSocket,
	"internal/standby.Ask":                   ownSocket,
	"(internal/node.succession).load":        ownRow,
	"internal/authority.AcceptedIssuers":     ownRow,
	"(*internal/node.encryption).use":        ownRow,
	"(*internal/authority.revoker).hasPeer":  ownRow,
	"(*internal/etcdapi.API).serveWebsocket": "cuts the gateway's own answers into lines; what comes from the client goes through messages, which has a target",
	"(*internal/authority.signing).forget":   ownRow,
	"(*internal/datadir.Dir).LoadJSON":       ownRow,
	"(*internal/node.disk).open":             ownRow,
	"(internal/peerapi.Dialer).Dial":         "an address of a member's row; what may get there is core.checkPeerURLs', which has a target",
	"(*internal/agent.Agent).FireEvent":      "compiles patterns only to refuse them; what comes from others is compiled in receive, which has a target",
	"(*internal/agent.Agent).probeHTTP":      "an address that definitions were checked for (agent.FuzzDefinition), parsed once more to hide its password",
	"internal/config/consulconf.define":      "decodes what it has encoded itself a line before, out of a file that FuzzFile has gone through",

	"(*internal/adminapi.Renewer).renewAt":        ownAnswer,
	"(*internal/acme.Server).forgetIdle":          ownRow,
	"(*internal/authority.endings).EndingSoon":    ownRow,
	"(*internal/authority.endings).needsSomebody": ownRow,
	"internal/auditexport.happened":               "the time in a line that this member has made itself",
	"internal/authority.parseEnding":              ownRow,
}

// unfuzzedPackages hold no decoder of bytes that strangers send: tests and load generators.
var unfuzzedPackages = map[string]string{
	"internal/loadgen": "a client that its user points at a server, to measure it",
}
