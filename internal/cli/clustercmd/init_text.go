package clustercmd

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/shell"
)

const initCodeText = `Backup recovery code, shown once:

    %s

Store it offline. Backups cannot be restored without it.
A cluster that already has a backup recovery code keeps its own code instead.

`

const initHostSteps = `Next, copy both files to /etc/holdfast on every host, and only then install the
package. Its service reads variables from /etc/holdfast/environment.

    dpkg -i --force-confold holdfast_VERSION_ARCH.deb

Without the package, run this command on every host instead:

    holdfast server --config holdfast.yaml
`

const initConfig = `# The configuration of every member. This file contains no secret.
# To list all keys with their defaults, run: holdfast server --print-config

%scompaction:
  retention: 1h # how long previous versions of keys are kept

auth:
  admin-key: none # root and the member's user are admins through a local socket

listen:
  %sprobe: http://0.0.0.0:2382 # /livez and /readyz, without a certificate

# Changes to this section need no restart.
cluster:
  members: [%s]
  secret-file: join-secret # equivalent to admin access
` + initBackup

const initValues = `# Values for Holdfast's Helm chart. This file contains no secret.

%scluster:
` + initBackup

const initBackup = `  backup:
    # S3 credentials come from the environment of the members.
    %s
    # The public half of the backup recovery code.
    public-key: %s
`

// configuration returns the content of holdfast.yaml or values.yaml.
func (o *initFlags) configuration(publicKey string) string {
	to := "# to: s3://BUCKET/PREFIX"
	if o.to != "" {
		to = "to: " + strconv.Quote(o.to)
	}
	if o.helm {
		return fmt.Sprintf(initValues, o.siteLines("config:\n", "  "), to, publicKey)
	}
	var members []string
	for _, text := range o.hosts {
		members = append(members, strconv.Quote(strings.TrimSpace(text)))
	}
	noProbe := ""
	entries, _ := config.Cluster{Members: o.hosts}.Entries()
	for i, m := range entries {
		if slices.ContainsFunc(entries[:i], func(other config.ListedMember) bool { return other.Host == m.Host }) {
			noProbe = "# " // members on one host cannot share the port
		}
	}
	return fmt.Sprintf(initConfig, o.siteLines("", ""), noProbe, strings.Join(members, ", "), to, publicKey)
}

// siteLines returns the keys for the datacenter and the domain, or "" if neither was specified.
func (o *initFlags) siteLines(section, indent string) string {
	if o.named.Site() == (config.Site{}) {
		return ""
	}
	site := o.named.Site().Or(config.DefaultSite())
	return fmt.Sprintf("# These names are fixed when the cluster is created.\n%s%sdatacenter: %q\n%sdomain: %q\n\n", section, indent, site.Datacenter, indent, site.Domain)
}

// printSteps prints what to do with the new files.
func (o *initFlags) printSteps(w io.Writer) {
	files := o.files()
	fmt.Fprintf(w, "Wrote %s.\n", strings.Join(files, ", "))
	switch {
	case o.to == "":
		fmt.Fprintf(w, "The cluster takes no backups until you set a destination in %s.\n", files[0])
	case blobstore.IsURL(o.to):
		fmt.Fprintln(w, "Every member needs S3 credentials in its environment before it starts.")
	default:
		fmt.Fprintf(w, "The shared directory %s must exist and be writable on every member.\n", o.to)
	}
	if o.helm {
		fmt.Fprintf(w, "Next, run:\n\n    kubectl create secret generic holdfast --from-file %s\n    helm install holdfast deploy/helm/holdfast -f %s\n",
			shell.Quote(filepath.Dir(files[1])), shell.Quote(files[0]))
		return
	}
	if len(o.hosts) < 3 {
		fmt.Fprintln(w, "A cluster of fewer than three members is unavailable while any member is down.")
	}
	fmt.Fprint(w, initHostSteps)
}
