package certagent

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Config is the configuration of the agent.
type Config struct {
	Metrics      string        `yaml:"metrics"` // loopback HOST:PORT; empty disables metrics
	Certificates []Certificate `yaml:"certificates"`
}

// Certificate configures one certificate that the agent renews.
type Certificate struct {
	Dir         string         `yaml:"dir"`          // directory written by `holdfast cert issue --out`
	Copy        Copies         `yaml:"copy"`         // additional files to keep in sync
	Owner       string         `yaml:"owner"`        // user name or ID; empty preserves the current owner
	Group       string         `yaml:"group"`        // group name or ID; defaults to the primary group of Owner, if set
	Mode        string         `yaml:"mode"`         // octal, such as "0640"; empty preserves the current mode
	NewKey      bool           `yaml:"new-key"`      // generate a new key for each renewal
	RenewBefore certs.Duration `yaml:"renew-before"` // renew this long before expiry, if that is earlier than two thirds of the lifetime
	Reload      []string       `yaml:"reload"`       // command and arguments, run without a shell
	ReloadShell string         `yaml:"reload-shell"` // command line for sh -c
	ReloadLimit certs.Duration `yaml:"reload-limit"` // reload timeout; defaults to one minute

	PasswordFile string `yaml:"password-file"` // password file for the PKCS #12 copies
	Legacy       bool   `yaml:"legacy"`        // see PKCS12

	// These fields are those of hostcert.Workload.
	TokenFile string `yaml:"oidc-token-file"`
	Origin    string `yaml:"origin"`
	Name      string `yaml:"name"`
}

// Copies lists additional paths at which an application expects the certificate and key files.
type Copies struct {
	Cert     string `yaml:"cert"`
	Key      string `yaml:"key"`
	CA       string `yaml:"ca"`
	Combined string `yaml:"combined"` // certificates and key in one file

	PKCS12     string `yaml:"pkcs12"`     // certificates and key in PKCS #12 format
	TrustStore string `yaml:"truststore"` // CA bundle in PKCS #12 format
}

func (c Copies) names() (out []string) {
	for _, name := range []string{c.Cert, c.Key, c.CA, c.Combined, c.PKCS12, c.TrustStore} {
		if name != "" {
			out = append(out, name)
		}
	}
	return out
}

// ErrConfig is wrapped by all configuration errors.
var ErrConfig = errors.New("invalid certificate agent configuration")

// ReadConfig parses a configuration file. It rejects unknown keys.
func ReadConfig(data []byte) (*Config, error) {
	c := new(Config)
	if err := userfile.DecodeYAML(data, c); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return c, c.Check()
}

// Paths returns pointers to the fields that contain file paths.
func (c *Config) Paths() (paths []*string) {
	for i := range c.Certificates {
		one := &c.Certificates[i]
		paths = append(paths, &one.Dir, &one.PasswordFile, &one.TokenFile, &one.Origin,
			&one.Copy.Cert, &one.Copy.Key, &one.Copy.CA, &one.Copy.Combined, &one.Copy.PKCS12, &one.Copy.TrustStore)
	}
	return paths
}

// Check validates the configuration.
func (c *Config) Check() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrConfig, fmt.Sprintf(format, args...))
	}
	if c.Metrics != "" {
		host, _, err := net.SplitHostPort(c.Metrics)
		if err != nil {
			return bad("metrics: %q is not HOST:PORT", c.Metrics)
		}
		if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return bad("metrics: %s: must be a loopback address such as 127.0.0.1:2382, because the metrics endpoint has no encryption or access control", c.Metrics)
		}
	}
	if len(c.Certificates) == 0 {
		return bad("no certificate is configured; specify a directory written by `holdfast cert issue --out DIR`")
	}
	taken := map[string]string{}
	for i := range c.Certificates {
		one := &c.Certificates[i]
		if one.Dir == "" {
			return bad("certificate %d has no dir; set it to a directory written by `holdfast cert issue --out DIR`", i+1)
		}
		for _, name := range append(one.Copy.names(), filepath.Join(one.Dir, hostcert.CertFile)) {
			name = filepath.Clean(name)
			if other, ok := taken[name]; ok {
				return bad("output file %s is configured for both %s and %s", name, other, one.Dir)
			}
			taken[name] = one.Dir
		}
		if err := one.check(); err != nil {
			return bad("%s: %v", one.Dir, err)
		}
	}
	return nil
}

func (c *Certificate) check() error {
	if len(c.Reload) > 0 && c.ReloadShell != "" {
		return errors.New("specify reload or reload-shell, not both")
	}
	if wanted := c.Copy.PKCS12 != "" || c.Copy.TrustStore != ""; wanted != (c.PasswordFile != "") || c.Legacy && !wanted {
		return errors.New("pkcs12 and truststore require password-file; password-file and legacy are valid only with pkcs12 or truststore")
	}
	if none := c.TokenFile == ""; none != (c.Origin == "") || none != (c.Name == "") {
		return errors.New("oidc-token-file, origin and name must be used together")
	}
	if c.RenewBefore < 0 || c.ReloadLimit < 0 {
		return errors.New("renew-before and reload-limit must not be negative")
	}
	_, err := c.attributes()
	return err
}

// attributes resolves the configured owner, group and mode.
func (c *Certificate) attributes() (a atomicfile.Attributes, err error) {
	if c.Mode != "" {
		mode, err := strconv.ParseUint(c.Mode, 8, 9)
		if err != nil || mode&0o400 == 0 {
			return a, fmt.Errorf("mode %q: expected octal permissions that include owner read access, such as \"0640\"", c.Mode)
		}
		if mode&0o007 != 0 {
			return a, fmt.Errorf("mode %q would make the key world-readable", c.Mode)
		}
		a.Mode = fs.FileMode(mode)
	}
	if c.Owner == "" && c.Group == "" {
		return a, nil
	}
	a.Owned, a.UID, a.GID = true, os.Getuid(), os.Getgid()
	if c.Owner != "" {
		u, err := user.Lookup(c.Owner)
		if err != nil {
			if u, err = user.LookupId(c.Owner); err != nil {
				return a, fmt.Errorf("owner: unknown user %q", c.Owner)
			}
		}
		if a.UID, err = strconv.Atoi(u.Uid); err != nil {
			return a, fmt.Errorf("owner: %w", err)
		}
		if a.GID, err = strconv.Atoi(u.Gid); err != nil {
			return a, fmt.Errorf("owner: %w", err)
		}
	}
	if c.Group != "" {
		g, err := user.LookupGroup(c.Group)
		if err != nil {
			if g, err = user.LookupGroupId(c.Group); err != nil {
				return a, fmt.Errorf("group: unknown group %q", c.Group)
			}
		}
		if a.GID, err = strconv.Atoi(g.Gid); err != nil {
			return a, fmt.Errorf("group: %w", err)
		}
	}
	return a, nil
}

func (c *Certificate) reloadLimit() time.Duration {
	if c.ReloadLimit == 0 {
		return time.Minute
	}
	return time.Duration(c.ReloadLimit)
}
