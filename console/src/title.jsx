// The headings of pages, and what a page shows in place of data that it could not load.

import { Command, Failure, Loading } from './parts.jsx';
import { shared } from './server.js';

/**
 * The heading of a page. text is the sentence below it, and children are its controls.
 * @param {{ name: any, text?: any, children?: any }} props
 */
export function Title({ name, text, children }) {
  return (
    <header class="title">
      <div>
        <h1>{name}</h1>
        <p>{text}</p>
      </div>
      {children}
    </header>
  );
}

/**
 * A page without data: it is still loading, has failed, or is not visible to this user.
 * @param {{ name: string, subject: string, error: { denied: boolean, grants: string[] } | null }} props
 */
export function Unavailable({ name, subject, error }) {
  if (!error) return <Loading />;
  if (!error.denied) {
    return (
      <>
        <Title name={name} />
        <Failure error={error} />
      </>
    );
  }
  return (
    <>
      <Title name={name} text={`${shared.session.user} does not have permission to view ${subject}.`} />
      <section class="begin">
        {error.grants.length > 0 && <h2>An administrator can grant it to one of your roles:</h2>}
        {error.grants.map(command => (
          <Command command={command} />
        ))}
        <p>
          <a href="#/access">Show your permissions</a>
        </p>
      </section>
    </>
  );
}
