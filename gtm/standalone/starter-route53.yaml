# DNS failover at Amazon Route 53. Run it with `gtm up`, which reloads it when you save it.
# It needs gtm's route53 extra. In a checkout, run: pip install '.[route53]'
# `gtm dns publish` shows the state, and `gtm explain demo/www` shows why a site is in or out of rotation.

# Replace example.test with your zone, here and in `hosts`. Set your own `targets` before you run gtm.
apiVersion: gtm.internal/v1alpha1
kind: DnsPublication
metadata: {name: route53}
spec:
  zone: example.test
  owner: production       # a second `gtm up` with the same owner is a standby
  # Credentials come from the AWS environment variables, ~/.aws or the machine's role. To use a file, write
  # route53: {credentialsFile: /etc/gtm/aws-credentials}
  route53: {}
  # adopt: true           # replace the address records that a host already has
