/** The managers' gauges for the certificates of routes. */
import type { RouteCertificate } from '../../../proto/api/routes.ts';
import type { View } from '../view.ts';
import { certificateOf } from './route-listing.ts';

export const certificateGauges = [
  {
    name: 'shoal_route_certificate_expiry_timestamp_seconds',
    help: 'When the certificate that is served for a host name expires',
    read: figuresOf(({ Served }) => Served && Date.parse(Served.NotAfter) / 1000),
  },
  {
    name: 'shoal_route_certificate_failing',
    help: '1 if the certificate order for a host name is failing, or its certificate secrets can’t be used',
    read: figuresOf(({ State }) => Number(State === 'failing')),
  },
];

/** Host names whose routes were removed get no value. */
function figuresOf(read: (certificate: RouteCertificate) => number | undefined) {
  return (view: View) =>
    view.list('certificate').flatMap(({ ID: host }) => {
      const services = view.find('service', 'routeHost', host);
      const values = services.flatMap((service) => read(certificateOf(view, service, host)) ?? []);
      return values.length > 0 ? [{ host, value: Math.max(...values) }] : [];
    });
}
