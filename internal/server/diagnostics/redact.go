package diagnostics

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

const hidden = "(set, not shown)"

// shownSettings lists the settings whose text a bundle may contain. Other settings appear only if
// they are numbers, durations or switches, so a new setting reveals nothing until it is listed here.
// A setting that the configuration file lacks has the name of its Go field.
const shownSettings = `
	Mode name data-dir datacenter domain join-file SkipEntry
	listen.client listen.http listen.metrics listen.peer listen.public listen.consul listen.dns listen.gossip
	listen.pki listen.probe listen.admin-socket listen.admin-group
	advertise.host advertise.names advertise.client advertise.peer
	cluster.members cluster.secret-file seal.kek seal.encryption-provider-config
	compaction.mode compaction.retention auth.admin-key web.metrics-level web.CORS web.HostWhitelist
	tls.min-version tls.max-version tls.cipher-suites
	tls.Client.CertFile tls.Client.TrustedCAFile tls.Client.CRLFile tls.Client.AllowedCNs tls.Client.AllowedHostnames
	tls.Peer.CertFile tls.Peer.TrustedCAFile tls.Peer.CRLFile tls.Peer.AllowedCNs tls.Peer.AllowedHostnames
	log.level log.format log.outputs tracing.service-name
	Bootstrap.InitialCluster Bootstrap.State Bootstrap.WALDir Bootstrap.SRVDomain Bootstrap.SRVName
	Consul.Datacenter Consul.Domain Consul.AltDomain Consul.Bind Consul.Host Consul.Gossip Consul.RPC
	Consul.HTTP Consul.HTTPS Consul.DNS Consul.Recursors Consul.ACL.DefaultPolicy Consul.ACL.DownPolicy
	Consul.RPCFiles.CAFile Consul.RPCFiles.CertFile Consul.RPCFiles.MinVersion
	Consul.HTTPSFiles.CAFile Consul.HTTPSFiles.CertFile Consul.HTTPSFiles.MinVersion`

// settingsOf returns the settings of c by name, without the texts and lists that are empty.
func settingsOf(c *config.Config) map[string]any {
	settings := map[string]any{}
	addSettings(settings, "", reflect.ValueOf(*c))
	return settings
}

func addSettings(settings map[string]any, parent string, section reflect.Value) {
	for field, v := range section.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if name == "" || name == "-" {
			name = field.Name
		}
		name, v = parent+name, reflect.Indirect(v)
		if !field.IsExported() || !v.IsValid() {
			continue
		}
		switch value := v.Interface(); {
		case v.Kind() == reflect.Struct:
			addSettings(settings, name+".", v)
		case v.Type() == reflect.TypeFor[time.Duration](), v.Type() == reflect.TypeFor[userfile.Duration]():
			settings[name] = time.Duration(v.Int()).String()
		case v.Kind() == reflect.Bool, v.CanInt(), v.CanUint(), v.CanFloat():
			settings[name] = value
		case v.IsZero():
		case !slices.Contains(strings.Fields(shownSettings), name):
			settings[name] = hidden
		case v.Type() == reflect.TypeFor[config.URLs]():
			settings[name] = value.(config.URLs).Strings()
		default:
			settings[name] = value
		}
	}
}

// redactStatus removes what s says about the content of the encryption configuration: its prefix,
// and the texts that can quote its resources and keys. The rest of a status names no key, because
// every subject may read it.
func redactStatus(s admintypes.Status) admintypes.Status {
	if s.Encryption != nil {
		s.Encryption = new(*s.Encryption)
		for _, text := range []*string{&s.Encryption.Prefix, &s.Encryption.Failure} {
			if *text != "" {
				*text = hidden
			}
		}
	}
	const encryptionWarning = "encryption configuration: "
	s.Weakenings = slices.Clone(s.Weakenings)
	for i, w := range s.Weakenings {
		if strings.HasPrefix(w, encryptionWarning) {
			s.Weakenings[i] = encryptionWarning + "a warning is not shown here; see `holdfast status`"
		}
	}
	return s
}

// webURL matches an HTTP URL in JSON, metrics or prose. Its groups are the scheme and the host.
var webURL = regexp.MustCompile(`(?i)(https?://)(?:[^\s"\\/]*@)?([^\s"\\/?,]*)(?:[/?][^\s"\\]*)?`)

// withoutURLPaths reduces each HTTP URL to its scheme and host. Log collectors and discovery services
// put a token in the path, and problems and metric labels quote such URLs.
func withoutURLPaths(text []byte) []byte { return webURL.ReplaceAll(text, []byte("$1$2")) }
