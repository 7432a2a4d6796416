// The links to the pages: a bar of groups on wide screens, and tabs with a menu on narrow ones.

import { Icon, Item, Items, Menu } from './parts.jsx';
import { Fragment } from './preact.js';
import { link } from './route.js';

/**
 * @typedef {object} Page
 * @property {string} id the first part of its address
 * @property {string} name
 * @property {string} group empty for a page that stands alone
 * @property {string} letter opens the page when typed after g
 * @property {string} [icon] makes the page a tab on narrow screens
 */
/** @typedef {{ pages: Page[], current: Page }} Props */

/** @param {Page} page */
export const addressOf = ({ id }) => (id === 'keys' ? link(id, sessionStorage.getItem('folder') ?? '') : link(id));

/** @param {Page[]} pages */
const groupsOf = pages =>
  [...new Set(pages.map(p => p.group))].map(name => ({ name, members: pages.filter(p => p.group === name) }));

/** @param {Props} props */
export function PageBar({ pages, current }) {
  return (
    <nav aria-label="Pages">
      {groupsOf(pages).map(({ name, members }) => (
        <div key={name} role={name ? 'group' : null} aria-label={name || null}>
          <small aria-hidden="true">{name}</small>
          {members.map(p => (
            <a key={p.id} href={addressOf(p)} data-name={p.name} aria-current={p === current ? 'page' : null}>
              {p.name}
            </a>
          ))}
        </div>
      ))}
    </nav>
  );
}

/** @param {Props} props */
export function PageTabs({ pages, current }) {
  const more = (
    <>
      <Icon name="menu" />
      More
    </>
  );
  return (
    <nav class={current.icon ? 'tabs' : 'tabs at-more'} aria-label="Pages on small screens">
      {pages
        .filter(p => p.icon)
        .map(p => (
          <a key={p.id} href={addressOf(p)} aria-current={p === current ? 'page' : null}>
            <Icon name={p.icon} />
            {p.name}
          </a>
        ))}
      <Menu plain label={more}>
        {groupsOf(pages.filter(p => !p.icon)).map(({ name, members }) => (
          <Fragment key={name}>
            <small class="group">{name}</small>
            <Items label={name}>
              {members.map(p => (
                <Item key={p.id} href={addressOf(p)}>
                  {p.name}
                </Item>
              ))}
            </Items>
          </Fragment>
        ))}
      </Menu>
    </nav>
  );
}
