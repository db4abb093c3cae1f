package admintypes

// ResourceTypes returns the words that may precede a colon in AccessCheck.Resource in a server mode.
// The first word is the type of a resource that begins with none of them.
func ResourceTypes(mode string) []string {
	consul := []string{KeyspaceConsulKV, "service", "node", "session", "agent", "event", "acl", "keyring", "operator"}
	switch mode {
	case "etcd":
		return []string{KeyspaceEtcd}
	case "consul":
		return consul
	}
	return append([]string{KeyspaceEtcd}, consul...)
}
