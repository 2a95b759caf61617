-- What the tests add to the tables of the page: gates, and a record of what really happened.

INSERT INTO stock (sku_id, items) VALUES (2, 1), (3, 1), (4, 1);
INSERT INTO sales VALUES (2, 100);

-- Each committed write of the stock is a sale, whatever its client was told.
CREATE TABLE sold (sku_id bigint);
-- The payment provider's own books.
CREATE TABLE charges (id bigserial, order_id bigint, key text UNIQUE);
-- Counts the cache's slow queries, also those that are rolled back.
CREATE SEQUENCE builds;

CREATE FUNCTION pass(gate text) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_advisory_xact_lock_shared(hashtextextended(current_setting('application_name') || gate, 0));
    SELECT true;
$$;
CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN PERFORM pass(TG_ARGV[0]); RETURN NULL; END
$$;
CREATE FUNCTION record_sale() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO sold VALUES (NEW.sku_id); RETURN NULL; END
$$;

CREATE TRIGGER sale AFTER UPDATE OF items ON stock FOR EACH ROW EXECUTE FUNCTION record_sale();
CREATE TRIGGER at_write BEFORE UPDATE OF items ON stock EXECUTE FUNCTION gate('Write');
CREATE TRIGGER at_row AFTER UPDATE OF items ON stock
    FOR EACH ROW WHEN (NEW.sku_id = 2) EXECUTE FUNCTION gate('Row');
CREATE CONSTRAINT TRIGGER at_commit AFTER UPDATE OF items ON stock INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION gate('Commit');

ALTER TABLE sales RENAME TO all_sales;
CREATE VIEW sales AS SELECT * FROM all_sales WHERE (SELECT nextval('builds') > 0 AND pass('Read'));
CREATE TRIGGER at_write BEFORE INSERT ON revenue EXECUTE FUNCTION gate('Write');

CREATE TRIGGER at_write BEFORE INSERT ON charges EXECUTE FUNCTION gate('Write');
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON charges INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION gate('Commit');
CREATE TRIGGER at_receipt BEFORE UPDATE ON payments EXECUTE FUNCTION gate('Receipt');

INSERT INTO teams (id) VALUES (1), (2);
-- The billing provider's own books.
CREATE TABLE billed (team bigint PRIMARY KEY, seats bigint);
CREATE TRIGGER at_member BEFORE INSERT ON members EXECUTE FUNCTION gate('Member');
CREATE TRIGGER at_write BEFORE INSERT ON billed EXECUTE FUNCTION gate('Write');
