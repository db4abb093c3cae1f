package doctor

import (
	"slices"
	"strings"
)

// rule is one row of the table of findings. What it says is the default for each finding, which may name the line more exactly.
type rule struct {
	name     string
	systems  string // where it can be found
	severity Severity
	what     string // for the page
	why      string
	change   string
	holdfast string
}

const (
	serverDoes = "`holdfast server` has TLS with client certificates on every port that serves data, without a flag"
	caDoes     = "`holdfast ca issue` makes certificates with names, on P-256, and `holdfast ca revoke` ends them"
	renews     = "certificates of `holdfast server` renew themselves; `holdfast status` names those that you gave it"
	agentDoes  = "`holdfast consul agent` does not start like this on an address that other hosts reach"
)

// rules returns the table of findings. docs/guides/doctor.md has the same, held by a test.
func rules() []rule {
	return slices.Concat(etcdRules(), consulRules(), dockerRules(), kubernetesRules(), commonRules(), doubtRules())
}

// Findings returns the names of all findings.
func Findings() (names []string) {
	for _, r := range rules() {
		names = append(names, r.name)
	}
	return names
}

var allRules = rules()

func ruleOf(name string) (rule, bool) {
	all := allRules
	i := slices.IndexFunc(all, func(r rule) bool { return r.name == name })
	if i < 0 {
		return rule{}, false
	}
	return all[i], true
}

// similar suggests names of findings that have every word of a wrong one.
func similar(name string) string {
	var near []string
	for _, r := range rules() {
		all := true
		for word := range strings.SplitSeq(name, "-") {
			all = all && word != "" && strings.Contains(r.name, word)
		}
		if all {
			near = append(near, r.name)
		}
	}
	if len(near) == 0 {
		return ""
	}
	return ": is " + strings.Join(near, " or ") + " meant?"
}

func etcdRules() []rule {
	return []rule{
		{"etcd-client-plaintext", "etcd, kubernetes", High, "clients are served over http on an address that others reach", "whoever reaches the port can read and change every key, and whoever is on the way can read along", "--listen-client-urls=https://…, with the flags of the next row", serverDoes},
		{"etcd-client-no-auth", "etcd, kubernetes", High, "the client port has TLS, but asks nobody for a certificate", "whoever reaches the port can read and change every key, unless etcd's own users are on (`etcdctl auth status`)", "--client-cert-auth=true --trusted-ca-file=CA.crt", serverDoes},
		{"etcd-client-auto-tls", "etcd, kubernetes", High, "--auto-tls on the client port", "clients cannot tell the server from an impostor, and whoever reaches the port can read and change every key", "--cert-file, --key-file, --client-cert-auth=true, --trusted-ca-file in place of --auto-tls", "`holdfast server` makes its own CA, and clients verify it"},
		{"etcd-peer-plaintext", "etcd, kubernetes", High, "members talk over http on an address that others reach", "whoever reaches the peer port can copy all data and act as a member", "--listen-peer-urls=https://…, with the flags of the next row", serverDoes},
		{"etcd-peer-no-auth", "etcd, kubernetes", High, "the peer port has TLS, but asks nobody for a certificate", "whoever reaches the peer port can copy all data and act as a member", "--peer-client-cert-auth=true --peer-trusted-ca-file=CA.crt", serverDoes},
		{"etcd-peer-auto-tls", "etcd, kubernetes", High, "--peer-auto-tls", "members do not verify each other: whoever reaches the peer port can act as one", "--peer-cert-file, --peer-key-file, --peer-client-cert-auth=true, --peer-trusted-ca-file in place of --peer-auto-tls", "`holdfast server` gives every member a certificate that names it"},
		{"etcd-auth-public-cas", "etcd, kubernetes", Medium, "client certificates are asked for, but no CA is named", "a certificate of any public CA gets in", "--trusted-ca-file=CA.crt", "`holdfast etcd` refuses to start like this"},
		{"etcd-auth-implied", "etcd, kubernetes", Low, "a CA for clients is named, but --client-cert-auth is not set", "etcd 3.3 and older ask nobody for a certificate then; newer ones do", "--client-cert-auth=true", "`holdfast etcd` asks for one in both cases"},
	}
}

func consulRules() []rule {
	return []rule{
		{"consul-gossip-plaintext", "consul", High, "gossip without a key", "whoever reaches port 8301 can join, read the members and mark nodes as failed", "encrypt = \"KEY\", of `consul keygen`", agentDoes},
		{"consul-gossip-verify-off", "consul", Medium, "encrypt_verify_incoming or encrypt_verify_outgoing is false", "the key does not keep anybody out while plain text is accepted; it is meant for the time of a change only", "encrypt_verify_incoming = true, encrypt_verify_outgoing = true", "an agent with a key takes nothing else"},
		{"consul-rpc-plaintext", "consul", High, "RPC without TLS", "all data and tokens cross the network in plain text, and whoever reaches port 8300 can ask a server", "ca_file, cert_file, key_file, verify_incoming = true, verify_outgoing = true, verify_server_hostname = true", agentDoes},
		{"consul-verify-incoming-off", "consul", High, "a server with verify_incoming off", "whoever reaches port 8300 can ask a server without a certificate", "verify_incoming = true; with auto_encrypt, for internal_rpc", "servers ask every agent for a certificate"},
		{"consul-verify-outgoing-off", "consul", High, "verify_outgoing is off although there are certificates", "the agent asks servers in plain text, and takes any answer", "verify_outgoing = true", "with ca_file, agents never fall back to plain text"},
		{"consul-verify-hostname-off", "consul", Medium, "verify_server_hostname is off", "every agent with a certificate of the CA can act as a server, and gets all data", "verify_server_hostname = true, with server certificates for server.DATACENTER.DOMAIN", "in `holdfast server` the certificate says what its holder is"},
		{"consul-api-plaintext", "consul", High, "the HTTP API in plain text on an address that others reach; medium if ACLs deny by default", "whoever reaches port 8500 can change services and keys; tokens can be read on the way", "client_addr = \"127.0.0.1\", or ports { http = -1 https = 8501 }", agentDoes},
		{"consul-api-no-auth", "consul", High, "the HTTPS API without client certificates and without ACLs", "whoever reaches the port can change services and keys", "tls { https { verify_incoming = true } }", "`holdfast server --listen-consul` asks for a certificate"},
		{"consul-acl-off", "consul", Medium, "a server without ACLs, or with the default policy allow", "every host with an agent can change all services and keys", "acl { enabled = true default_policy = \"deny\" }", "in `holdfast server` certificates decide: an agent's may write its own node only"},
		{"consul-script-checks", "consul", Medium, "enable_script_checks without ACLs; high if others reach the HTTP API", "whoever may register a check runs any program as the agent's user", "enable_local_script_checks = true in its place", "the same key exists, and is printed as a weakness at the start"},
	}
}

func dockerRules() []rule {
	return []rule{
		{"docker-open", "docker", High, "the engine on a TCP port without TLS", "whoever reaches the port is root on this host", "\"tlsverify\": true, \"tlscacert\", \"tlscert\", \"tlskey\"", "`holdfast ca issue --profile docker-engine` and `docker-client` make the certificates"},
		{"docker-no-auth", "docker", High, "tlsverify is false", "TLS encrypts, but whoever reaches the port is root on this host", "\"tlsverify\": true, \"tlscacert\": \"CA.pem\"", "`holdfast ca issue --profile docker-client` makes the clients' certificates"},
		{"docker-tls-implied", "docker", Medium, "tls without tlsverify", "engines up to 20.10 ask nobody for a certificate then, and whoever reaches the port is root on this host; newer ones ask", "\"tlsverify\": true, \"tlscacert\": \"CA.pem\"", "`holdfast ca issue --profile docker-client` makes the clients' certificates"},
		{"docker-local-port", "docker", Medium, "the engine on a loopback port without TLS", "every account and every program on this host can become root by it; the socket has an owner and a group", "remove tcp:// from hosts", "no part of Holdfast is open to all accounts of a host without being named in `holdfast status`"},
		{"docker-plugin-bypass", "docker", Low, "an authorization plugin guards a TCP port", "current engines pass BuildKit's gRPC requests to the builder without asking any plugin, so a client that the plugin refuses can still build", "remove tcp:// from hosts, and put a proxy that checks clients in front of the socket", "only `holdfast proxy` closes it; `holdfast docker authz` does not"},
		{"docker-insecure-registry", "docker", Medium, "insecure-registries", "whoever is on the way can exchange images, and what is in them runs here", "the registry's CA in /etc/docker/certs.d/HOST:PORT/ca.crt", "`holdfast ca issue` makes a certificate for the registry"},
	}
}

func kubernetesRules() []rule {
	const encrypts = "`holdfast kms` is a KMS v2 plugin whose keys never leave the cluster; `holdfast server` seals the disk in any case"
	return []rule{
		{"kube-secrets-plaintext", "kubernetes", Medium, "an API server without --encryption-provider-config", "whoever reads etcd, its disk or its backup has every Secret", "--encryption-provider-config=FILE", encrypts},
		{"kube-identity-first", "kubernetes", High, "identity is the first provider of secrets", "the first provider writes: new Secrets are stored in plain text, although the file looks like encryption", "move identity to the end of providers, then: kubectl get secrets -A -o json | kubectl replace -f -", "`holdfast seal encryption audit` counts values in plain text, `holdfast seal reencrypt` encrypts them"},
		{"kube-secrets-not-covered", "kubernetes", Medium, "an EncryptionConfiguration without secrets", "whoever reads etcd, its disk or its backup has every Secret", "secrets in the list of resources", encrypts},
		{"kube-aescbc", "kubernetes", Low, "secrets are encrypted with aescbc", "it does not notice changed bytes: whoever can write to etcd can try out changes", "kms (v2) or secretbox as the first provider, aescbc after it until all Secrets are written again", encrypts},
		{"kube-always-allow", "kubernetes", High, "the authorization mode AlwaysAllow, which is the default", "whoever can log in may do everything", "--authorization-mode=Node,RBAC", "rights are on in `holdfast server`"},
		{"kube-insecure-port", "kubernetes", High, "--insecure-bind-address for others", "whoever reaches the port is admin of the cluster", "--insecure-port=0", serverDoes},
		{"kube-etcd-plaintext", "kubernetes", High, "--etcd-servers with http to another host", "every Secret crosses the network in plain text, and etcd lets everybody in", "--etcd-servers=https://…, --etcd-cafile, --etcd-certfile, --etcd-keyfile", serverDoes},
		{"kube-join-unverified", "kubernetes", Medium, "unsafeSkipCAVerification in a JoinConfiguration", "whoever is on the way can pose as the control plane, and gets the node", "discovery.bootstrapToken.caCertHashes: [sha256:…] in its place", "a join token names the cluster's root, and the new member verifies it"},
		{"kubelet-open", "kubernetes", High, "a kubelet with anonymous access and AlwaysAllow", "whoever reaches port 10250 runs commands in every container of the node", "authentication.anonymous.enabled: false, authorization.mode: Webhook", serverDoes},
		{"kubelet-read-only-port", "kubernetes", Medium, "readOnlyPort is open", "whoever reaches the port can read what runs on the node, environment included", "readOnlyPort: 0", serverDoes},
	}
}

func commonRules() []rule {
	return []rule{
		{"setting-ignored", "all", Medium, "a setting that looks like protection, but has no effect", "the program was told to check something and does not", "the setting that the finding names in its place", "Holdfast refuses a setting that has no effect, or logs a warning"},
		{"secret-readable", "all", High, "every account on the host can read a private key, or a file with keys or tokens", "who has the key can act as its owner, and nobody notices", "chmod o-rwx FILE", "keys are made with mode 0600, and `holdfast status` names wider ones"},
		{"secret-in-arguments", "consul, holdfast", Low, "a key or a token in a command line or a unit's environment", "every account on the host can read arguments (`ps`) and units", "put it into a file that only the service can read", "--join-file and --seal-kek take files and credentials"},
		{"known-key", "consul, kubernetes", High, "a key or token that is printed in manuals, or a text in base64", "whoever tries known keys and words has it", "a random one: `consul keygen`, or head -c 32 /dev/urandom | base64", "keys are drawn at random; `holdfast server` makes its gossip key itself"},
		{"certificate-sha1", "all", Medium, "a certificate that is signed with SHA-1 or MD5", "certificates with such signatures can be forged; programs written in Go, etcd and Consul among them, refuse it", "sign it again with SHA-256", caDoes},
		{"certificate-short-key", "all", Medium, "an RSA key below 2048 bits, or an ECDSA key below 256", "the key can be computed from the certificate", "a new key and certificate: openssl ecparam -name prime256v1 -genkey -noout", caDoes},
		{"certificate-ended", "all", High, "a certificate that has ended", "connections with it fail, or somebody has turned verification off", "a new certificate", renews},
		{"certificate-ends-soon", "all", Medium, "a certificate that ends within 30 days; if it lives shorter than 300, within a tenth of its life", "connections fail from that day on", "a new certificate", renews},
		{"certificate-without-names", "all", Medium, "a server's certificate without a subject alternative name", "clients written in Go, etcdctl and docker among them, refuse it; others cannot tell servers apart", "subjectAltName=DNS:HOST,IP:ADDRESS", caDoes},
		{"certificate-wildcard", "all", Low, "a certificate for every host of a domain", "one stolen key passes for every server", "a certificate and a key for each host", "each member and each `holdfast ca issue` has a key of its own"},
		{"holdfast-plaintext-allowed", "holdfast", High, "-insecure-allow-plaintext", "gossip, RPC and HTTP may go in plain text to other hosts", "certificates and a gossip key in place of the flag", agentDoes},
	}
}

// The names of findings about what could not be judged.
const (
	notRead       = "not-read"
	notResolved   = "not-resolved"
	notUnderstood = "not-understood"
	nothingFound  = "nothing-found"
)

func doubtRules() []rule {
	const why, status = "what was not judged may be open", "`holdfast status` shows the insecure settings of a running member"
	return []rule{
		{notRead, "all", Medium, "a file or server that is missing, invalid, skipped or above a limit", why, "name the file too, or correct it", status},
		{notResolved, "all", Medium, "a template, or a variable without a known value where it decides", why, "render the template, or name the file that sets the variable", status},
		{notUnderstood, "all", Medium, "a command, an image or a setting that may start or configure the program in an unknown way", why, "name the script too, or ask the running server with --endpoints", status},
		{nothingFound, "all", Medium, "no program, configuration or certificate of the system", why, "name a unit, a manifest, a script or a configuration file", status},
	}
}
