// An OpenID Connect provider (oidc-provider) that gives JWT access tokens to staff and to a program with a key of its own.
// Arguments: PORT AUDIENCE JWKS, the program's public keys; then where consoles take people back after their sign-in.
import Provider from 'oidc-provider';

const [port, audience, jwks, ...redirect_uris] = process.argv.slice(2);
const resource = { scope: 'user/*.rs system/*.rs', audience, accessTokenFormat: 'jwt' };
const alone = { grant_types: ['client_credentials'], redirect_uris: [], response_types: [] };
// The gateway's own clients, whose tokens expire quickly so that a test sees them renewed.
const SECRET_METHODS = ['client_secret_basic', 'client_secret_post'];
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    { client_id: 'dr-weber', client_secret: 'secret', ...alone },
    { client_id: 'payer', token_endpoint_auth_method: 'private_key_jwt', jwks: JSON.parse(jwks), ...alone },
    ...SECRET_METHODS.map((method) => ({
      client_id: method,
      client_secret: 'with space, +, / and %',
      token_endpoint_auth_method: method,
      ...alone,
    })),
    ...(redirect_uris.length ? [{ client_id: 'consoles', client_secret: 'a secret/+', redirect_uris }] : []),
  ],
  ttl: { ClientCredentials: (_, __, client) => (SECRET_METHODS.includes(client.clientId) ? 4 : 600) },
  pkce: { required: () => true },
  claims: { openid: ['sub', 'amr', 'name'], profile: ['name'] },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, name: `${sub} (name)` }) }),
  scopes: ['openid', 'user/*.rs', 'system/*.rs'],
  enabledJWA: { clientAuthSigningAlgValues: ['ES384', 'RS384'] },
  features: {
    clientCredentials: { enabled: true },
    devInteractions: { enabled: false },
    resourceIndicators: {
      enabled: true,
      defaultResource: (_, client) => (client.clientId === 'consoles' ? undefined : audience),
      getResourceServerInfo: () => resource,
      useGrantedResource: () => true,
    },
  },
});

// Its sign-in page, which believes whoever says a name.
const FORM = `<!doctype html><html lang="en"><title>Sign in</title><form><label>Account <input name="account"></label>
<label><input type="checkbox" name="otp"> Second factor</label><button>Go on</button></form>`;
provider.use(async (context, next) => {
  if (!context.path.startsWith('/interaction/')) return next();
  const { account: accountId, otp } = context.query;
  if (!accountId) return void (context.body = FORM);
  const grant = new provider.Grant({ accountId, clientId: 'consoles' });
  grant.addOIDCScope('openid profile');
  const result = { login: { accountId, amr: otp ? ['pwd', 'otp'] : ['pwd'] }, consent: { grantId: await grant.save() } };
  context.redirect(await provider.interactionResult(context.req, context.res, result));
});
provider.listen(Number(port), '127.0.0.1', () => console.log('ready'));
