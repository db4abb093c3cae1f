package k8sencrypt

import (
	"bytes"
	"strings"
)

// GroupResource identifies a Kubernetes API resource. The core group is the empty string, and "*"
// is a wildcard.
type GroupResource struct{ Group, Resource string }

var anyResource = GroupResource{Group: "*", Resource: "*"}

// String returns the name as written in a configuration, such as "secrets", "deployments.apps",
// "*." or "*.*".
func (g GroupResource) String() string {
	if g.Group == "" && g.Resource != "*" {
		return g.Resource
	}
	return g.Resource + "." + g.Group
}

// ParseGroupResource parses a name as written in a configuration.
func ParseGroupResource(s string) GroupResource {
	resource, group, _ := strings.Cut(s, ".")
	return GroupResource{Group: group, Resource: resource}
}

// DefaultPrefix is the default of kube-apiserver's --etcd-prefix.
const DefaultPrefix = "/registry"

// cleanPrefix returns prefix with exactly one leading and one trailing slash, as it appears in
// keys.
func cleanPrefix(prefix string) []byte {
	trimmed := strings.Trim(prefix, "/")
	if trimmed == "" {
		return []byte("/")
	}
	return []byte("/" + trimmed + "/")
}

// resourceOf returns the resource of a key whose prefix has been removed. It returns false if the
// key does not belong to an API object. Only the values of API objects are encrypted.
func resourceOf(rest []byte) (GroupResource, bool) {
	first, after, _ := bytes.Cut(rest, []byte{'/'})
	second, _, _ := bytes.Cut(after, []byte{'/'})
	switch string(first) {
	case "", "masterleases", "ranges", "peerserverleases":
		return GroupResource{}, false
	case "services":
		switch string(second) {
		case "specs":
			return GroupResource{Resource: "services"}, true
		case "endpoints":
			return GroupResource{Resource: "endpoints"}, true
		}
		return GroupResource{Resource: "services"}, true
	}
	// For custom resources and API registrations, the key starts with the group, which contains a
	// dot.
	if bytes.IndexByte(first, '.') >= 0 {
		return GroupResource{Group: string(first), Resource: string(second)}, true
	}
	if gr, ok := builtIn(string(first)); ok {
		return gr, true
	}
	return GroupResource{Resource: string(first)}, true
}

// builtIn returns the group of a resource that kube-apiserver stores without its group. Resources
// that are not listed belong to the core group.
func builtIn(name string) (GroupResource, bool) {
	switch name {
	case "minions":
		return GroupResource{Resource: "nodes"}, true
	case "controllers":
		return GroupResource{Resource: "replicationcontrollers"}, true
	case "ingress":
		return GroupResource{Group: "networking.k8s.io", Resource: "ingresses"}, true
	case "podsecuritypolicy":
		return GroupResource{Group: "policy", Resource: "podsecuritypolicies"}, true
	}
	group := ""
	switch name {
	case "deployments", "replicasets", "statefulsets", "daemonsets", "controllerrevisions":
		group = "apps"
	case "jobs", "cronjobs":
		group = "batch"
	case "horizontalpodautoscalers":
		group = "autoscaling"
	case "poddisruptionbudgets":
		group = "policy"
	case "roles", "rolebindings", "clusterroles", "clusterrolebindings":
		group = "rbac.authorization.k8s.io"
	case "networkpolicies", "ingressclasses", "ipaddresses", "servicecidrs":
		group = "networking.k8s.io"
	case "leases", "leasecandidates":
		group = "coordination.k8s.io"
	case "endpointslices":
		group = "discovery.k8s.io"
	case "storageclasses", "volumeattachments", "csinodes", "csidrivers", "csistoragecapacities", "volumeattributesclasses":
		group = "storage.k8s.io"
	case "priorityclasses", "workloads", "podgroups":
		group = "scheduling.k8s.io"
	case "certificatesigningrequests", "clustertrustbundles", "podcertificaterequests":
		group = "certificates.k8s.io"
	case "mutatingwebhookconfigurations", "validatingwebhookconfigurations", "validatingadmissionpolicies",
		"validatingadmissionpolicybindings", "mutatingadmissionpolicies", "mutatingadmissionpolicybindings":
		group = "admissionregistration.k8s.io"
	case "flowschemas", "prioritylevelconfigurations":
		group = "flowcontrol.apiserver.k8s.io"
	case "runtimeclasses":
		group = "node.k8s.io"
	case "resourceclaims", "resourceclaimtemplates", "resourceslices", "deviceclasses", "devicetaintrules", "resourcepoolstatusrequests":
		group = "resource.k8s.io"
	case "storageversions":
		group = "internal.apiserver.k8s.io"
	case "storageversionmigrations":
		group = "storagemigration.k8s.io"
	default:
		return GroupResource{}, false
	}
	return GroupResource{Group: group, Resource: name}, true
}
