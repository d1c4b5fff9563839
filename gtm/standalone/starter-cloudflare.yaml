# DNS failover at Cloudflare. Run it with `gtm up`, which reloads it when you save it.
# It needs gtm's cloudflare extra. In a checkout, run: pip install '.[cloudflare]'
# `gtm dns publish` shows the state, and `gtm explain demo/www` shows why a site is in or out of rotation.

# Replace example.test with your zone, here and in `hosts`. Set your own `targets` before you run gtm.
apiVersion: gtm.internal/v1alpha1
kind: DnsPublication
metadata: {name: cloudflare}
spec:
  zone: example.test
  owner: production       # a second `gtm up` with the same owner is a standby
  # The API token comes from CLOUDFLARE_API_TOKEN, and needs Zone Read and DNS Edit. To use a file, write
  # cloudflare: {tokenFile: /etc/gtm/cloudflare-token}
  cloudflare: {}
  # adopt: true           # replace the address records that a host already has
