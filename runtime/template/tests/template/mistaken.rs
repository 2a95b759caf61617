//! Literal text that was meant as a placeholder.

use distlock_template::Template;

/// The rejected part of `template` for a function with the parameters `sku_id` and `order`.
fn refused(template: &str) -> Option<&str> {
    let parsed = Template::parse(template).unwrap();
    let error = parsed.check_literals(["order", "sku_id"]).err()?;
    Some(&template[error.span()])
}

#[test]
fn placeholders_of_other_tools_are_refused_where_a_value_has_that_name() {
    for (template, mistake) in [
        ("stock:{sku_id}", "{sku_id}"),
        ("stock:{ sku_id }", "{ sku_id }"),
        ("stock:{order.id}", "{order.id}"),
        ("stock:{order.id()}", "{order.id()}"),
        ("stock:{order[0]}:x", "{order[0]}"),
        ("stock:{sku_id:08}", "{sku_id:08}"),
        ("stock:{sku_id:x}", "{sku_id:x}"),
        ("stock:${sku_id}", "${sku_id}"),
        ("stock:#{sku_id}", "#{sku_id}"),
        ("stock:#{#sku_id}", "#{#sku_id}"),
        ("stock:{{sku_id}}", "{sku_id}"),
        ("stock:$sku_id", "$sku_id"),
        ("stock:#sku_id:lock", "#sku_id"),
        ("/skus/:sku_id/deduct", "/:sku_id"),
        ("<order.id>:$sku_id", "$sku_id"),
        ("{<order.id>}:{sku_id}", "{sku_id}"),
        ("{sku_id}:<sku_id>", "{sku_id}"),
    ] {
        assert_eq!(refused(template), Some(mistake), "{template}");
    }
}

#[test]
fn name_in_camel_case_is_refused_like_the_name_itself() {
    for (template, mistake, remedy) in [
        ("stock:#skuId", "#skuId", "`<sku_id>`"),
        ("stock:#skuID:lock", "#skuID", "`<sku_id>`"),
        ("stock:$skuId", "$skuId", "`<sku_id>`"),
        ("/skus/:skuId", "/:skuId", "`<sku_id>`"),
        ("stock:{skuId}", "{skuId}", "`<sku_id>`"),
        ("stock:#{#skuId}", "#{#skuId}", "`<sku_id>`"),
        ("<order_line.id>:${skuId}", "${skuId}", "`<sku_id>`"),
        ("stock:#orderLine.id", "#orderLine", "`<order_line>`"),
        ("stock:#{orderLine.id}:<sku_id>", "#{orderLine.id}", "`<order_line.id>`"),
        ("hotel:#hotelCode", "#hotelCode", "`<_hotel_code>`"),
    ] {
        let parsed = Template::parse(template).unwrap();

        let error = parsed.check_literals(["order_line", "sku_id", "_hotel_code"]).unwrap_err();

        assert_eq!(&template[error.span()], mistake, "{template}");
        assert!(error.remedy().starts_with(&format!("write {remedy}")), "{error}");
    }
}

#[test]
fn placeholders_of_format_are_refused_whatever_values_there_are() {
    for (template, mistake) in [
        ("stock:{}", "{}"),
        ("stock:{ }:<sku_id>", "{ }"),
        ("stock:{:?}", "{:?}"),
        ("stock:{shop:?}", "{shop:?}"),
        ("stock:{shop.id:#?}", "{shop.id:#?}"),
    ] {
        let parsed = Template::parse(template).unwrap();

        let error = parsed.check_literals([]).unwrap_err();

        assert_eq!(&template[error.span()], mistake, "{template}");
    }
}

#[test]
fn hash_tags_and_other_text_are_left_alone() {
    for template in [
        "stock:{shop}",
        "stock:{eu.shop}:<sku_id>",
        "stock:{0}",
        "{<sku_id>}:lock",
        "{order:<order.id>}:lock",
        "{order:locks}:<sku_id>",
        "{order.lines}:<order.id>",
        "issue#order:<order.id>",
        "{skuId}:<sku_id>",
        "stock#skuId:<sku_id>",
        "stock:#skuIds:#skuid:#Order:$SKU_ID",
        "costs $5, #1",
        "stock:order:sku_id",
        "stock:$sku_ids:#order2:/:orders",
        "open { and } shut } {",
    ] {
        assert_eq!(refused(template), None, "{template}");
    }
}

#[test]
fn the_error_shows_what_to_write() {
    let remedy = |template: &str| {
        let parsed = Template::parse(template).unwrap();
        parsed.check_literals(["r#type", "sku_id", "amount"]).unwrap_err().remedy().to_owned()
    };

    assert_eq!(
        remedy("stock:{ sku_id }"),
        "write `<sku_id>` for the value of `sku_id`, or `{<sku_id>}` for a Redis Cluster hash tag \
         around it"
    );
    assert_eq!(remedy("stock:#type"), "write `<type>` for the value of `type`");
    assert_eq!(remedy("{}"), "name the value between angle brackets, as in `<sku_id>`");
    assert_eq!(remedy("{shop:?}"), "name the value between angle brackets, as in `<shop>`");
}

#[test]
fn braces_that_look_like_the_only_placeholder_are_suspect() {
    for template in [
        "stock:{sku_id}",
        "stock:{ sku }:lock",
        "stock:{sku_id as u64}",
        "stock:{sku_id:08}",
        "stock:{order.id()}",
        "stock:{ids[0]}",
        "stock:#{#sku}",
        "stock:{货号}",
        "file:{*name}",
        "report:{header:x-tenant}",
        "{sku}",
        "{sku_id}:stock",
        "{sku as u64}:stock",
        "{shop}:stock:{sku}",
    ] {
        assert!(Template::parse(template).unwrap().has_braces_for_placeholder(), "{template}");
    }
}

#[test]
fn hash_tags_and_stray_braces_are_not_suspect() {
    for template in [
        "{shop}:nightly",
        "{eu.shop}:nightly",
        "{shard:01}:nightly",
        "stock:{7}",
        "stock:{1.2}",
        "cart:{user:1000}",
        "nightly:{eu-west}",
        "stock:{shop}:<sku_id>",
        "stock:{<sku_id>}",
        "a{b",
        "}{",
        "a{*}",
    ] {
        assert!(!Template::parse(template).unwrap().has_braces_for_placeholder(), "{template}");
    }
}
