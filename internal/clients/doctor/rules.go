package doctor

import (
	"slices"
	"strings"
)

// rule is one row in the table of findings. A rule provides default messages, which individual
// findings may override.
type rule struct {
	name     string
	systems  string // systems that the rule applies to
	severity Severity
	what     string // description for the documentation
	why      string
	change   string
	holdfast string
}

const (
	holdfastServerNote  = "`holdfast server` uses mutual TLS by default on every port that serves data"
	holdfastCANote      = "`holdfast cert issue` issues P-256 certificates with subject alternative names, and `holdfast cert revoke` revokes them"
	holdfastRenewalNote = "`holdfast server` renews its own certificates automatically; `holdfast status` reports expiring certificates that you supplied"
	holdfastAgentNote   = "`holdfast consul agent` refuses to start with this configuration on an address that other hosts can reach"
)

// rules returns the table of findings. A test keeps docs/reference/doctor.md in sync with it.
func rules() []rule {
	return slices.Concat(etcdRules(), consulRules(), dockerRules(), kubernetesRules(), commonRules(), unevaluatedRules())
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

// similar returns a suggestion for an unknown finding name. It lists the findings whose names
// contain every word of name.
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
	return ": did you mean " + strings.Join(near, " or ") + "?"
}

func etcdRules() []rule {
	return []rule{
		{"etcd-client-plaintext", "etcd, kubernetes", High, "client traffic uses HTTP on an address that other hosts can reach", "anyone who can reach the port can read and modify every key, and an attacker on the network can read the traffic", "--listen-client-urls=https://…, with the flags for etcd-client-no-auth", holdfastServerNote},
		{"etcd-client-no-auth", "etcd, kubernetes", High, "the client port uses TLS but does not require client certificates", "anyone who can reach the port can read and modify every key, unless etcd authentication is enabled (`etcdctl auth status`)", "--client-cert-auth=true --trusted-ca-file=CA.crt", holdfastServerNote},
		{"etcd-client-auto-tls", "etcd, kubernetes", High, "the client port uses --auto-tls", "clients cannot verify the server's identity, and anyone who can reach the port can read and modify every key", "replace --auto-tls with --cert-file, --key-file, --client-cert-auth=true and --trusted-ca-file", "`holdfast server` creates its own CA, which clients use to verify the server"},
		{"etcd-peer-plaintext", "etcd, kubernetes", High, "peer traffic uses HTTP on an address that other hosts can reach", "anyone who can reach the peer port can copy all data and impersonate a member", "--listen-peer-urls=https://…, with the flags for etcd-peer-no-auth", holdfastServerNote},
		{"etcd-peer-no-auth", "etcd, kubernetes", High, "the peer port uses TLS but does not require client certificates", "anyone who can reach the peer port can copy all data and impersonate a member", "--peer-client-cert-auth=true --peer-trusted-ca-file=CA.crt", holdfastServerNote},
		{"etcd-peer-auto-tls", "etcd, kubernetes", High, "--peer-auto-tls", "members do not verify each other, so anyone who can reach the peer port can impersonate a member", "replace --peer-auto-tls with --peer-cert-file, --peer-key-file, --peer-client-cert-auth=true and --peer-trusted-ca-file", "`holdfast server` issues each member a certificate that identifies it"},
		{"etcd-auth-public-cas", "etcd, kubernetes", Medium, "client certificates are required, but no CA is configured", "a certificate from any public CA is accepted", "--trusted-ca-file=CA.crt", "`holdfast etcd` refuses to start with this configuration"},
		{"etcd-auth-implied", "etcd, kubernetes", Low, "a client CA is configured, but --client-cert-auth is not set", "etcd 3.3 and older do not require client certificates with this configuration; newer versions do", "--client-cert-auth=true", "`holdfast etcd` requires client certificates with or without the flag"},
	}
}

func consulRules() []rule {
	return []rule{
		{"consul-gossip-plaintext", "consul", High, "gossip is not encrypted", "anyone who can reach port 8301 can join the cluster, list its members and mark nodes as failed", "encrypt = \"KEY\", with a key from `consul keygen`", holdfastAgentNote},
		{"consul-gossip-verify-off", "consul", Medium, "encrypt_verify_incoming or encrypt_verify_outgoing is false", "the gossip key provides no access control while plaintext is accepted; these settings are intended only for a migration to encryption", "encrypt_verify_incoming = true, encrypt_verify_outgoing = true", "the value false requires -insecure-allow-plaintext"},
		{"consul-rpc-plaintext", "consul", High, "RPC does not use TLS", "all data and tokens cross the network in plaintext, and anyone who can reach port 8300 can send requests to a server", "ca_file, cert_file, key_file, verify_incoming = true, verify_outgoing = true, verify_server_hostname = true", holdfastAgentNote},
		{"consul-verify-incoming-off", "consul", High, "verify_incoming is off on a server", "anyone who can reach port 8300 can send requests to a server without a certificate", "verify_incoming = true (with auto_encrypt, set it for internal_rpc)", "servers require a certificate from every agent"},
		{"consul-verify-outgoing-off", "consul", High, "verify_outgoing is off although certificates are configured", "the agent connects to servers in plaintext and does not verify their identity", "verify_outgoing = true", "if ca_file is set, agents never fall back to plaintext"},
		{"consul-verify-hostname-off", "consul", Medium, "verify_server_hostname is off", "any agent with a certificate from the CA can impersonate a server and obtain all data", "verify_server_hostname = true, with server certificates for server.DATACENTER.DOMAIN", "`holdfast server` determines a peer's role from its certificate"},
		{"consul-api-plaintext", "consul", High, "the HTTP API is served in plaintext on an address that other hosts can reach (medium severity if ACLs deny by default)", "anyone who can reach port 8500 can modify services and keys, and tokens can be intercepted", "client_addr = \"127.0.0.1\", or ports { http = -1 https = 8501 }", holdfastAgentNote},
		{"consul-api-no-auth", "consul", High, "the HTTPS API uses neither client certificates nor ACLs", "anyone who can reach the port can modify services and keys", "tls { https { verify_incoming = true } }", "`holdfast server --listen-consul` requires client certificates"},
		{"consul-acl-off", "consul", Medium, "a server has ACLs disabled, or its default policy is allow", "any host that runs an agent can modify all services and keys", "acl { enabled = true default_policy = \"deny\" }", "`holdfast server` authorizes by certificate, and an agent can write only its own node"},
		{"consul-script-checks", "consul", Medium, "enable_script_checks is set without ACLs (high severity if other hosts can reach the HTTP API)", "anyone who can register a check can run arbitrary programs as the agent's user", "use enable_local_script_checks = true instead", "Holdfast supports the same key and reports it as an insecure setting at startup"},
	}
}

func dockerRules() []rule {
	return []rule{
		{"docker-open", "docker", High, "the engine listens on a TCP port without TLS", "anyone who can reach the port has root access to this host", "\"tlsverify\": true, \"tlscacert\", \"tlscert\", \"tlskey\"", "`holdfast cert issue --profile docker-engine` and the `docker-client` profile issue the certificates"},
		{"docker-no-auth", "docker", High, "tlsverify is false", "traffic is encrypted, but anyone who can reach the port has root access to this host", "\"tlsverify\": true, \"tlscacert\": \"CA.pem\"", "`holdfast cert issue --profile docker-client` issues client certificates"},
		{"docker-tls-implied", "docker", Medium, "tls is set without tlsverify", "unlike newer versions, Docker Engine 20.10 and older do not require client certificates with this configuration, so anyone who can reach the port has root access to this host", "\"tlsverify\": true, \"tlscacert\": \"CA.pem\"", "`holdfast cert issue --profile docker-client` issues client certificates"},
		{"docker-local-port", "docker", Medium, "the engine listens on a loopback port without TLS", "any user or program on this host can use the port to become root; the Unix socket is protected by file permissions", "remove tcp:// from hosts", "`holdfast status` reports any part of Holdfast that is accessible to all local users"},
		{"docker-plugin-bypass", "docker", Low, "a TCP port relies on an authorization plugin", "current engines forward BuildKit gRPC requests to the builder without consulting any plugin, so a client that the plugin denies can still build images", "remove tcp:// from hosts, and put an authenticating proxy in front of the socket", "`holdfast proxy` prevents this bypass; `holdfast docker authz` does not"},
		{"docker-insecure-registry", "docker", Medium, "insecure-registries", "an attacker on the network can substitute images and run code on this host", "install the registry's CA certificate as /etc/docker/certs.d/HOST:PORT/ca.crt", "`holdfast cert issue` issues a certificate for the registry"},
	}
}

func kubernetesRules() []rule {
	const encrypts = "`holdfast kms` is a KMS v2 plugin whose keys never leave the cluster; `holdfast server` encrypts data at rest with or without it"
	return []rule{
		{"kube-secrets-plaintext", "kubernetes", Medium, "an API server runs without --encryption-provider-config", "anyone who can read etcd, its disk or its backups can read every Secret", "--encryption-provider-config=FILE", encrypts},
		{"kube-identity-first", "kubernetes", High, "identity is the first provider for secrets", "writes use the first provider, so new Secrets are stored in plaintext although encryption appears to be configured", "move identity to the end of providers, then run: kubectl get secrets -A -o json | kubectl replace -f -", "`holdfast seal encryption audit` counts plaintext values, and `holdfast seal reencrypt` encrypts them"},
		{"kube-secrets-not-covered", "kubernetes", Medium, "an EncryptionConfiguration does not cover secrets", "anyone who can read etcd, its disk or its backups can read every Secret", "add secrets to the list of resources", encrypts},
		{"kube-aescbc", "kubernetes", Low, "secrets are encrypted with aescbc", "aescbc does not detect tampering, so an attacker who can write to etcd can probe with modified ciphertexts", "make kms (v2) or secretbox the first provider, and keep aescbc after it until all Secrets are rewritten", encrypts},
		{"kube-always-allow", "kubernetes", High, "the authorization mode is AlwaysAllow, which is the default", "every authenticated user has full access", "--authorization-mode=Node,RBAC", "`holdfast server` enables RBAC by default"},
		{"kube-insecure-port", "kubernetes", High, "--insecure-bind-address is reachable from other hosts", "anyone who can reach the port has admin access to the cluster", "--insecure-port=0", holdfastServerNote},
		{"kube-etcd-plaintext", "kubernetes", High, "--etcd-servers uses HTTP to reach another host", "every Secret crosses the network in plaintext, and etcd accepts unauthenticated clients", "--etcd-servers=https://…, --etcd-cafile, --etcd-certfile, --etcd-keyfile", holdfastServerNote},
		{"kube-join-unverified", "kubernetes", Medium, "a JoinConfiguration sets unsafeSkipCAVerification", "an attacker on the network can impersonate the control plane and take control of the node", "use discovery.bootstrapToken.caCertHashes: [sha256:…] instead", "a join token pins the cluster's root CA, which the new member verifies"},
		{"kubelet-open", "kubernetes", High, "a kubelet allows anonymous access and uses AlwaysAllow", "anyone who can reach port 10250 can run commands in every container on the node", "authentication.anonymous.enabled: false, authorization.mode: Webhook", holdfastServerNote},
		{"kubelet-read-only-port", "kubernetes", Medium, "readOnlyPort is enabled", "anyone who can reach the port can list the pods on the node, including their environment variables", "readOnlyPort: 0", holdfastServerNote},
	}
}

func commonRules() []rule {
	return []rule{
		{"setting-ignored", "all", Medium, "a setting appears to add security but has no effect", "the program does not perform a check that it appears to be configured for", "use the setting that the finding suggests instead", "Holdfast rejects a setting that has no effect, or logs a warning"},
		{"secret-readable", "all", High, "a private key, or a file that contains keys or tokens, is world-readable", "anyone who has the key can impersonate its owner without being detected", "chmod o-rwx FILE", "Holdfast creates keys with mode 0600, and `holdfast status` reports more permissive modes"},
		{"secret-in-arguments", "consul, holdfast", Low, "a key or token appears on a command line or in a unit's environment", "every local user can read command-line arguments (`ps`) and systemd units", "store the secret in a file that only the service can read", "--join-file and --seal-kek accept files and systemd credentials"},
		{"known-key", "consul, kubernetes", High, "a key or token is an example from public documentation, or is base64-encoded text", "an attacker can guess it by trying known keys and common words", "generate a random key with `consul keygen` or head -c 32 /dev/urandom | base64", "Holdfast generates random keys; `holdfast server` creates its own gossip key"},
		{"certificate-sha1", "all", Medium, "a certificate is signed with SHA-1 or MD5", "such certificates can be forged, and Go programs, including etcd and Consul, reject them", "reissue the certificate with SHA-256", holdfastCANote},
		{"certificate-short-key", "all", Medium, "an RSA key is shorter than 2048 bits, or an ECDSA key is shorter than 256 bits", "an attacker may be able to compute the private key from the certificate", "reissue the certificate with a new key: openssl ecparam -name prime256v1 -genkey -noout", holdfastCANote},
		{"certificate-ended", "all", High, "a certificate has expired", "connections that use the certificate fail, unless verification has been disabled", "renew the certificate", holdfastRenewalNote},
		{"certificate-ends-soon", "all", Medium, "a certificate expires within 30 days, or within 10% of its lifetime if that lifetime is under 300 days", "connections will fail once the certificate expires", "renew the certificate", holdfastRenewalNote},
		{"certificate-without-names", "all", Medium, "a server certificate has no subject alternative name", "Go clients, including etcdctl and docker, reject the certificate, and other clients cannot distinguish between servers", "subjectAltName=DNS:HOST,IP:ADDRESS", holdfastCANote},
		{"certificate-wildcard", "all", Low, "a wildcard certificate covers every host in a domain", "a single stolen key can impersonate every server", "use a separate certificate and key for each host", "each member has its own key, as does each certificate from `holdfast cert issue`"},
		{"data-volume-needs-key", "all", Low, "the data directory of etcd or of a Consul server is a mount point, or is otherwise on a volume without its default key", "after a migration, the volume is encrypted, and is unreadable on another host without its key encryption key (KEK)", "before you stop this member, choose --seal-kek for Holdfast: file:PATH outside the volume (keep a copy elsewhere), file:PATH inside the volume (protects nothing), kms:SOCKET or transit:URL", "without that choice, `holdfast etcd` and a Consul server exit before they change anything"},
		{"holdfast-admin-key", "holdfast", Medium, "an admin key is stored unencrypted on a member's or standby's host", "a copy of this disk can administer the cluster", "holdfast context remove-key", "new package installations use an admin socket instead of a key"},
		{"holdfast-previous-kek", "holdfast", Medium, "a previous key encryption key (KEK) is still on the host", "a copy of this disk opens the set-aside data directories and the snapshots from before the rotation", "delete the file, and the set-aside directories that it opens", "a previous KEK opens no current file"},
		{"holdfast-host-key", "holdfast", Low, "the key of `holdfast kms` is stored unencrypted", "a copy of this disk can use the cluster's KMS keys until the certificate is revoked", "encrypt the file system, and revoke the certificate if the disk is lost", "the certificate permits only the use of KMS keys"},
		{"holdfast-plaintext-allowed", "holdfast", High, "-insecure-allow-plaintext", "gossip, RPC and HTTP traffic to other hosts may be sent in plaintext", "remove the flag, and configure certificates and a gossip key", holdfastAgentNote},
	}
}

// Names of the findings for input that could not be evaluated.
const (
	notRead       = "not-read"
	notResolved   = "not-resolved"
	notUnderstood = "not-understood"
	nothingFound  = "nothing-found"
)

func unevaluatedRules() []rule {
	const why, status = "settings that were not evaluated may be insecure", "`holdfast status` shows the insecure settings of a running member"
	return []rule{
		{notRead, "all", Medium, "a file or server is missing, is invalid, was skipped or exceeds a limit", why, "pass the file as an argument, or correct it", status},
		{notResolved, "all", Medium, "a relevant setting depends on a template or on a variable with an unknown value", why, "render the template, or pass the file that sets the variable", status},
		{notUnderstood, "all", Medium, "a command, image or setting may start or configure the program in an unknown way", why, "pass the script as an argument, or check the running server with --endpoints", status},
		{nothingFound, "all", Medium, "the input contains no program, configuration or certificate for the selected system", why, "pass a unit, manifest, script or configuration file", status},
	}
}
