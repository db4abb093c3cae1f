# Configuration for holdfast.service.
# To list all keys with their defaults, run: holdfast server --print-config
# To apply changes, run: systemctl restart holdfast

data-dir: /var/lib/holdfast/data

# The unit loads the key encryption key (KEK) from /etc/holdfast/sealing.key.
# The data cannot be read without this key, so keep a copy in a safe place.
# To replace the key or move it to a TPM or another provider, use: holdfast seal rotate --service
seal:
    kek: credential:sealing-key

# Root administers the member through /run/holdfast-admin/admin.sock.
# The members of this group are also admins.
# listen:
#     admin-group: holdfast-admin

# The name or address that other hosts use to reach this host. Defaults to the host's first address.
# advertise:
#     host: node1.example.com
